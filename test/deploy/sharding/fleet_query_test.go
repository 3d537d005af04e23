// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sharding_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"net/url"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/local"
)

// fleetQuery is a range query of 21 steps, or an instant query if its span is 0.
type fleetQuery struct {
	expr string
	end  time.Time
	span time.Duration
	// analyze asks Thanos for the operators that it has executed.
	analyze bool
	engine  string // Empty for the default.
}

// fleetResult is a query result. Unlike client.Result, it includes histograms and warnings.
type fleetResult struct {
	Type     string
	Series   map[string]any // The decoded JSON of the points, by label set.
	Warnings []string
	Analysis string
}

func (q fleetQuery) run(ctx context.Context, s *local.Server) (fleetResult, error) {
	end := fmt.Sprint(q.end.Unix())
	path, params := "/api/v1/query", url.Values{"query": {q.expr}, "time": {end}}
	if q.span > 0 {
		start, step := fmt.Sprint(q.end.Add(-q.span).Unix()), fmt.Sprint(q.span.Seconds()/20)
		path, params = "/api/v1/query_range", url.Values{"query": {q.expr}, "start": {start}, "end": {end}, "step": {step}}
	}
	params.Set("analyze", strconv.FormatBool(q.analyze))
	if q.engine != "" {
		params.Set("engine", q.engine)
	}
	c := s.Client()
	defer c.Close()
	c.Header.Set("Accept-Encoding", "identity") // Compression would cost more than the query.
	resp, err := c.Get(ctx, path, params)
	if err != nil {
		return fleetResult{}, err
	}
	var body struct {
		Warnings []string
		Data     struct {
			Analysis   json.RawMessage
			ResultType string
			Result     []map[string]any
		}
	}
	if err := json.Unmarshal(resp.Body, &body); err != nil {
		return fleetResult{}, err
	}
	r := fleetResult{Type: body.Data.ResultType, Series: map[string]any{}, Warnings: body.Warnings, Analysis: string(body.Data.Analysis)}
	for _, series := range body.Data.Result {
		labels := fmt.Sprint(series["metric"])
		if r.Series[labels] != nil {
			labels += " (duplicate)"
		}
		delete(series, "metric")
		r.Series[labels] = series
	}
	return r, nil
}

func (r fleetResult) matches(other fleetResult) bool {
	return r.Type == other.Type && slices.Equal(r.Warnings, other.Warnings) && nearlyEqual(r.Series, other.Series)
}

// nearlyEqual compares decoded JSON. It ignores rounding errors in values, which the API encodes as
// strings, because the order of additions depends on the shards. Timestamps must be equal.
func nearlyEqual(a, b any) bool {
	switch a := a.(type) {
	case map[string]any:
		b, ok := b.(map[string]any)
		return ok && maps.EqualFunc(a, b, nearlyEqual)
	case []any:
		b, ok := b.([]any)
		return ok && slices.EqualFunc(a, b, nearlyEqual)
	case string:
		b, _ := b.(string)
		x, errX := strconv.ParseFloat(a, 64)
		y, errY := strconv.ParseFloat(b, 64)
		return a == b || errX == nil && errY == nil && math.Abs(x-y) < 1e-11*min(math.Abs(x), math.Abs(y))
	}
	return a == b
}

// compare checks each expression in both modes, as an instant query and over the hour before end.
func (f *fleet) compare(t *testing.T, end time.Time, exprs ...string) {
	t.Helper()
	for _, expr := range exprs {
		f.compareQuery(t, fleetQuery{expr: expr, end: end})
		f.compareQuery(t, fleetQuery{expr: expr, end: end, span: time.Hour})
	}
}

func (f *fleet) compareQuery(t *testing.T, q fleetQuery) {
	t.Helper()
	f.compareOn(t, q, f.distributed, f.local)
}

// compareOn retries after an error, which an election can cause at any time on a busy machine.
// It never retries after a wrong result.
func (f *fleet) compareOn(t *testing.T, q fleetQuery, servers ...*local.Server) {
	t.Helper()
	want, err := q.run(t.Context(), f.stock)
	require.NoError(t, err)
	require.NotEmpty(t, want.Series, q.expr)
	for _, thanos := range servers {
		what := fmt.Sprintf("%s over %s from %s", q.expr, q.span, thanos.Name)
		var got fleetResult
		await(t, what, func(ctx context.Context) (err error) {
			got, err = q.run(ctx, thanos)
			return err
		})
		assert.True(t, want.matches(got), "%s\nwant %v\ngot  %v", what, want, got)
	}
}

// requireUnavailable requires each expression to fail, as an instant query and as a range query.
func (f *fleet) requireUnavailable(t *testing.T, thanos *local.Server, message string, exprs ...string) {
	t.Helper()
	for _, expr := range exprs {
		for _, span := range []time.Duration{0, time.Hour} {
			got, err := fleetQuery{expr: expr, end: f.recent, span: span}.run(t.Context(), thanos)
			require.ErrorContains(t, err, message, "%s from %s: %v", expr, thanos.Name, got)
		}
	}
}
