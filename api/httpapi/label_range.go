// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package httpapi

// This file widens the range of the calls for label names and values. The storage lists only the
// series with a sample in the range, but a graph also draws those with one in the lookback delta
// before it, and a dashboard's variables must offer those.

import (
	"maps"
	"math"
	"net/http"
	"strconv"
	"time"
)

// LabelStart returns the oldest timestamp that a graph from start on can show.
func LabelStart(start int64, lookback time.Duration) int64 {
	reach := max(0, lookback.Milliseconds()-1) // The lookback excludes its own start.
	return max(start, math.MinInt64+reach) - reach
}

// WithLookback moves the start parameter for one of Prometheus's handlers, whose queriers cannot tell
// a label call from a query. It leaves an open or invalid range to the handler.
func WithLookback(lookback time.Duration, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		start, end, err := RangeParams(r)
		isOpen := start < -lastSecond*1000 || start > lastSecond*1000
		if err != nil || isOpen || start > end {
			next(w, r)
			return
		}
		seconds := float64(LabelStart(start, lookback)) / float64(time.Second.Milliseconds())
		moved := *r
		moved.Form = maps.Clone(r.Form)
		moved.Form.Set("start", strconv.FormatFloat(seconds, 'f', 3, 64))
		next(w, &moved)
	}
}
