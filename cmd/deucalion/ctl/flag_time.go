// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

const pastTimeFormats = "an age such as 1d, a UTC date such as 2026-01-31, RFC 3339 or Unix seconds"

const (
	// minUnixSeconds is the smallest number that is more likely a time than an age without its unit.
	minUnixSeconds = 1_000_000
	// maxUnixSeconds is the end of the year 9999. A larger number is probably in milliseconds.
	maxUnixSeconds = 253_402_300_799
)

// pastTime is the value of every flag that names a point in time. The empty text leaves it unset.
type pastTime struct {
	// allowSmall accepts numbers below minUnixSeconds, for the flags that were released that way.
	allowSmall bool
	// expectsMinutes omits the hint that m does not mean months.
	expectsMinutes bool

	text    string
	at      time.Time
	param   string // The time as every endpoint accepts it, or "" for the endpoint's default.
	warning string // Set if the text may have been meant differently.
}

// String returns the time as it was written.
func (p *pastTime) String() string { return p.text }

// Warning says how the text was read if it may have been meant differently, or returns "".
func (p *pastTime) Warning() string { return p.warning }

func (p *pastTime) Set(text string) error {
	*p = pastTime{allowSmall: p.allowSmall, expectsMinutes: p.expectsMinutes, text: text, param: text}
	if text == "" {
		return nil
	}
	seconds, err := strconv.ParseFloat(text, 64)
	isNumber := err == nil
	// Prometheus's clients write an open range with these times, which package time cannot parse.
	for _, extreme := range []time.Time{v1.MinTime, v1.MaxTime} {
		if text == extreme.Format(time.RFC3339Nano) || isNumber && math.Abs(seconds-float64(extreme.Unix())) <= 2 {
			p.at = extreme
			return nil
		}
	}
	if isNumber {
		return p.setNumber(seconds)
	}
	ageText := strings.TrimPrefix(strings.TrimPrefix(text, "now-"), "-")
	age, err := model.ParseDuration(ageText)
	if err == nil || text == "now" {
		p.setTime(time.Now().Add(-time.Duration(age)))
		if !p.expectsMinutes {
			p.warning = expiry.MonthsHint(ageText)
		}
		return nil
	}
	for _, layout := range []string{time.RFC3339, time.DateOnly, time.DateTime} {
		if t, err := time.Parse(layout, text); err == nil {
			p.setTime(t)
			return nil
		}
	}
	if _, err := time.Parse(time.RFC3339, text+"Z"); err == nil {
		return fmt.Errorf("time %q lacks a time zone; add Z for UTC", text)
	}
	return fmt.Errorf("invalid time %q; use %s", text, pastTimeFormats)
}

func (p *pastTime) setTime(t time.Time) { p.at, p.param = t, client.Seconds(t.UnixMilli()) }

func (p *pastTime) setNumber(seconds float64) error {
	date, err := time.Parse("20060102", p.text)
	switch {
	case err == nil && isThisCentury(date):
		// As Unix seconds, it would extend a delete back to August 1970.
		p.setTime(date)
		p.warning = fmt.Sprintf("%s is read as the date %s; if you meant Unix seconds in 1970, write %[1]s.0", p.text, date.Format(time.DateOnly))
		return nil
	case math.IsNaN(seconds) || math.Abs(seconds) > maxUnixSeconds:
		return fmt.Errorf("%s is not a Unix time in seconds up to the year 9999; use %s", p.text, pastTimeFormats)
	case seconds != 0 && math.Abs(seconds) < minUnixSeconds && !p.allowSmall:
		return fmt.Errorf("time %q lacks a unit; use %s", p.text, pastTimeFormats)
	}
	p.at = time.UnixMilli(int64(math.Round(seconds * 1000)))
	_, hourErr := time.Parse("2006010215", p.text)
	mayBeHour := hourErr == nil && strings.HasPrefix(p.text, "20")
	if seconds != 0 && !isThisCentury(p.at) || mayBeHour {
		p.warning = fmt.Sprintf("%s is read as Unix seconds, which is %s; write an age as 30d, and a date as 2026-01-31",
			p.text, timeutil.FormatMillis(p.at.UnixMilli()))
	}
	return nil
}

func isThisCentury(t time.Time) bool { return t.UTC().Year()/100 == 20 }
