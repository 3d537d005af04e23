// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package httpapi

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/timestamp"
	"github.com/prometheus/prometheus/promql/parser"
	v1 "github.com/prometheus/prometheus/web/api/v1"
)

// SelectionParams parses match[], start and end as Prometheus does for delete_series.
func SelectionParams(r *http.Request, parse parser.Parser) (selectors [][]*labels.Matcher, mint, maxt int64, err error) {
	if len(r.Form["match[]"]) == 0 {
		return nil, 0, 0, errors.New("no match[] parameter provided")
	}
	mint, maxt, err = RangeParams(r)
	if err != nil {
		return nil, 0, 0, err
	}
	for _, s := range r.Form["match[]"] {
		matchers, err := parse.ParseMetricSelector(s)
		if err != nil {
			return nil, 0, 0, fmt.Errorf("invalid parameter %q: %w", "match[]", err)
		}
		if SelectsAll(matchers) {
			return nil, 0, 0, errors.New("match[] must contain at least one non-empty matcher")
		}
		selectors = append(selectors, matchers)
	}
	if mint > maxt {
		return nil, 0, 0, ErrEndBeforeStart
	}
	return selectors, mint, maxt, nil
}

// SelectsAll reports whether a selector matches every series, such as {} or {job=~".*"}. Such a
// selector usually comes from an empty variable in a script. To delete everything on purpose, use
// {__name__=~".+"}.
func SelectsAll(matchers []*labels.Matcher) bool {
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

// RangeParams returns the start and end parameters in milliseconds. A missing parameter leaves that
// side of the range open.
func RangeParams(r *http.Request) (mint, maxt int64, err error) {
	start, err := timeParam(r, "start", v1.MinTime)
	if err != nil {
		return 0, 0, err
	}
	end, err := timeParam(r, "end", v1.MaxTime)
	return timestamp.FromTime(start), timestamp.FromTime(end), err
}

// ErrEndBeforeStart rejects an inverted time range.
var ErrEndBeforeStart = errors.New("end timestamp must not be before start time")

func timeParam(r *http.Request, name string, fallback time.Time) (time.Time, error) {
	s := r.FormValue(name)
	if s == "" {
		return fallback, nil
	}
	t, err := ParseTime(s)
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

// ParseTime parses fractional Unix seconds or RFC 3339.
func ParseTime(text string) (time.Time, error) {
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

// OptionalInt returns the named parameter as an integer, or -1 if it is absent.
func OptionalInt(r *http.Request, name string) (int, error) {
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

// Form returns the parameters of r. It ignores parse errors, because package api has already
// rejected API requests that have any.
func Form(r *http.Request) url.Values {
	_ = r.ParseForm()
	return r.Form
}

// QueryText returns the query or the selectors of a request.
func QueryText(r *http.Request) string {
	f := Form(r)
	return cmp.Or(f.Get("query"), strings.Join(f["match[]"], " "))
}

// DurationOrZero parses a number of seconds or a duration such as 5m. It returns 0 unless the value
// is valid and positive.
func DurationOrZero(text string) time.Duration {
	const maxSeconds = 1 << 33 // A Duration overflows soon after.
	seconds, err := strconv.ParseFloat(text, 64)
	if err == nil && seconds > 0 && seconds < maxSeconds {
		return time.Duration(seconds * float64(time.Second))
	}
	d, _ := model.ParseDuration(text)
	return time.Duration(d)
}
