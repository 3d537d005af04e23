// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/timestamp"
	"github.com/prometheus/prometheus/promql/parser"
	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// parseDelete parses the parameters of delete_series as Prometheus does.
func parseDelete(r *http.Request, parse parser.Parser) (selectors [][]*labels.Matcher, mint, maxt int64, err error) {
	if len(r.Form["match[]"]) == 0 {
		return nil, 0, 0, errors.New("no match[] parameter provided")
	}
	mint, maxt, err = rangeParams(r)
	if err != nil {
		return nil, 0, 0, err
	}
	for _, s := range r.Form["match[]"] {
		matchers, err := parse.ParseMetricSelector(s)
		if err != nil {
			return nil, 0, 0, fmt.Errorf("invalid parameter %q: %w", "match[]", err)
		}
		if selectsAll(matchers) {
			return nil, 0, 0, errors.New("match[] must contain at least one non-empty matcher")
		}
		selectors = append(selectors, matchers)
	}
	if mint > maxt {
		return nil, 0, 0, errEndBeforeStart
	}
	return selectors, mint, maxt, nil
}

// selectsAll reports whether a selector matches every series, such as {} or {job=~".*"}. Such a
// selector usually comes from an empty variable in a script. To delete everything on purpose, use
// {__name__=~".+"}.
func selectsAll(matchers []*labels.Matcher) bool {
	return !slices.ContainsFunc(matchers, func(m *labels.Matcher) bool { return !matchesAll(m) })
}

// matchesAll reports whether m appears to match every value. It tests a regular expression against
// the empty string and against a long run of each of the first 256 characters.
func matchesAll(m *labels.Matcher) bool {
	if m.Name == "" { // No series has a label with an empty name.
		return m.Matches("")
	}
	if m.Type != labels.MatchRegexp || !m.Matches("") {
		return false
	}
	for c := range rune(0x100) {
		if !m.Matches(strings.Repeat(string(c), 1000)) {
			return false
		}
	}
	return true
}

// rangeParams returns the start and end parameters in milliseconds. A missing parameter leaves that
// side of the range open.
func rangeParams(r *http.Request) (mint, maxt int64, err error) {
	start, err := timeParam(r, "start", v1.MinTime)
	if err != nil {
		return 0, 0, err
	}
	end, err := timeParam(r, "end", v1.MaxTime)
	return timestamp.FromTime(start), timestamp.FromTime(end), err
}

var errEndBeforeStart = errors.New("end timestamp must not be before start time")

// repeatedRangeParams is like rangeParams, but start and end may be repeated to give several
// ranges.
func repeatedRangeParams(r *http.Request) (out []entry.TimeRange, err error) {
	starts, ends := r.Form["start"], r.Form["end"]
	for i := range max(1, len(starts), len(ends)) {
		one := &http.Request{Form: url.Values{}}
		for name, all := range map[string][]string{"start": starts, "end": ends} {
			if i < len(all) {
				one.Form.Set(name, all[i])
			}
		}
		mint, maxt, err := rangeParams(one)
		if err == nil && maxt < mint {
			err = errEndBeforeStart
		}
		if err != nil {
			return nil, err
		}
		out = append(out, entry.TimeRange{Mint: mint, Maxt: maxt})
	}
	return out, nil
}

func timeParam(r *http.Request, name string, fallback time.Time) (time.Time, error) {
	s := r.FormValue(name)
	if s == "" {
		return fallback, nil
	}
	t, err := parseTime(s)
	if err != nil {
		return time.Time{}, fmt.Errorf("invalid parameter %q: invalid time value for '%s': %w", name, name, err)
	}
	return t, nil
}

// lastSecond is the Unix time of the end of the year 9999, the latest that RFC 3339 can represent.
const lastSecond = 253402300799

// fromSeconds converts Unix seconds to a time, and rejects implausible values. For example,
// milliseconds interpreted as seconds are so far in the future that a delete ending there would
// remove everything, and a delete starting there would remove nothing.
func fromSeconds(sec float64) (time.Time, error) {
	// Clients also send Prometheus's minimum and maximum times, with floating-point rounding.
	for _, end := range []time.Time{v1.MinTime, v1.MaxTime} {
		if math.Abs(sec-float64(end.Unix())) <= 2 {
			return end, nil
		}
	}
	if math.IsNaN(sec) || math.Abs(sec) > lastSecond {
		return time.Time{}, fmt.Errorf("%g is not a Unix time in seconds up to the year 9999", sec)
	}
	whole, frac := math.Modf(sec)
	return time.Unix(int64(whole), int64(math.Round(frac*1000))*int64(time.Millisecond)).UTC(), nil
}

// extremeTimes holds Prometheus's minimum and maximum times by their RFC 3339 text. Clients send
// them for an open range, but their years have more digits than package time can parse.
var extremeTimes = map[string]time.Time{
	v1.MinTime.Format(time.RFC3339Nano): v1.MinTime,
	v1.MaxTime.Format(time.RFC3339Nano): v1.MaxTime,
}

// parseTime parses fractional Unix seconds or RFC 3339.
func parseTime(text string) (time.Time, error) {
	extreme, isExtreme := extremeTimes[text]
	sec, numberErr := strconv.ParseFloat(text, 64)
	date, dateErr := time.Parse(time.RFC3339Nano, text)
	switch {
	case isExtreme:
		return extreme, nil
	case dateErr == nil:
		return date, nil
	case errors.Is(numberErr, strconv.ErrSyntax):
		return time.Time{}, fmt.Errorf("cannot parse %q to a valid timestamp", text)
	}
	return fromSeconds(sec) // It rejects the infinity that results from an overflow.
}

// optionalInt returns the named parameter as an integer, or -1 if it is absent.
func optionalInt(r *http.Request, name string) (int, error) {
	s := r.FormValue(name)
	if s == "" {
		return -1, nil
	}
	n, err := strconv.Atoi(s)
	if err != nil {
		return 0, errors.New(name + " must be a number")
	}
	return n, nil
}
