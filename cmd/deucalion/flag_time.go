// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/history/client"
)

const pastTimeFormats = "an age such as 1d, a UTC date such as 2026-01-31, RFC 3339 or Unix seconds"

// minUnixSeconds is the smallest number that is more likely a time than an age without its unit.
const minUnixSeconds = 1_000_000

// pastTime is a flag that accepts the times of a rule backfill. It holds Unix seconds, which every
// endpoint accepts, or "" for the endpoint's default.
type pastTime string

func (p *pastTime) String() string { return string(*p) }

func (p *pastTime) Set(text string) error {
	seconds, err := strconv.ParseFloat(text, 64)
	isUnix := err == nil && math.Abs(seconds) < math.MaxInt64/1000
	if isUnix && seconds != 0 && math.Abs(seconds) < minUnixSeconds {
		return fmt.Errorf("time %q lacks a unit; use %s", text, pastTimeFormats)
	}
	if isUnix || text == "" {
		*p = pastTime(text)
		return nil
	}
	age, err := model.ParseDuration(strings.TrimPrefix(strings.TrimPrefix(text, "now-"), "-"))
	if err == nil || text == "now" {
		*p = pastTime(client.Seconds(time.Now().Add(-time.Duration(age)).UnixMilli()))
		return nil
	}
	for _, layout := range []string{time.RFC3339, time.DateOnly, time.DateTime} {
		if t, err := time.Parse(layout, text); err == nil {
			*p = pastTime(client.Seconds(t.UnixMilli()))
			return nil
		}
	}
	return fmt.Errorf("invalid time %q; use %s", text, pastTimeFormats)
}
