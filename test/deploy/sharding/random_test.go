// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sharding_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

const expressionsPerSeed = 300

// TestRandomExpressions compares the guard and Thanos Query with one Prometheus. A guard that always
// chose local mode would be right too, so most expressions must be pushed down.
func TestRandomExpressions(t *testing.T) {
	t.Parallel()
	f := startFleet(t)
	t.Run("series that get the same labels at different times", func(t *testing.T) {
		q := fleetQuery{expr: `2 * ((free_bytes > 500 or up) and on () count(up))`, end: f.recent, span: time.Hour}
		require.Equal(t, localMode, f.compareGuarded(t, q))
	})
	for _, seed := range testseed.List(t, int(harness.Number(t, "DEUCALION_RUNS", 2))) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			r := rand.New(rand.NewPCG(seed, 0))
			outcomes := map[outcome]int{}
			for range expressionsPerSeed {
				expr := expand(r, "<query>", r.IntN(4))
				end := f.recent.Add(-time.Duration(r.IntN(20)) * 15 * time.Second)
				for _, span := range []time.Duration{0, 40 * time.Minute} {
					outcomes[f.compareGuarded(t, fleetQuery{expr: expr, end: end, span: span})]++
				}
			}
			t.Log(outcomes)
			require.Greater(t, outcomes[pushedDown], expressionsPerSeed, "half of the queries must be pushed down and have a result")
			require.Positive(t, outcomes[localMode])
		})
	}
}

// outcome says what a comparison has covered.
type outcome string

const (
	pushedDown   outcome = "pushed down"
	localMode    outcome = "local mode"
	emptyResult  outcome = "empty"
	invalidQuery outcome = "fails in Prometheus"
	counterReset outcome = "counter reset in local mode"
)

// compareGuarded ignores warnings, whose text depends on where they arise.
func (f *fleet) compareGuarded(t *testing.T, q fleetQuery) outcome {
	t.Helper()
	want, err := q.run(t.Context(), f.stock)
	if err != nil {
		require.NotContains(t, err.Error(), "parse error", q.expr)
		return invalidQuery
	}
	q.analyze = true
	var got fleetResult
	await(t, q.expr, func(ctx context.Context) error {
		got, err = q.run(ctx, f.guard)
		if err != nil && strings.Contains(err.Error(), "code = Unavailable") {
			return err // A busy machine can cause an election.
		}
		return nil
	})
	if err != nil && q.span > 0 && q.engine == "" && strings.Contains(err.Error(), "same labelset") {
		q.engine = "prometheus" // The guide gives this remedy.
		return f.compareGuarded(t, q)
	}
	fetched := !strings.Contains(got.Analysis, "[remoteExec]")

	// The guide documents these two limits of local mode.
	rejected := err != nil && strings.Contains(q.expr, "resets(") && strings.Contains(err.Error(), "is always 0")
	if rejected || err == nil && fetched && strings.Contains(q.expr, withRestart) {
		return counterReset
	}
	if assert.NoError(t, err, q.expr) {
		got.Warnings = want.Warnings
		clearNegativeZeros(want.Series)
		clearNegativeZeros(got.Series)
		if !want.matches(got) {
			t.Errorf("%s over %s, local mode: %v\n%s", q.expr, q.span, fetched, want.difference(got))
		}
	}
	switch {
	case len(want.Series) == 0:
		return emptyResult
	case fetched:
		return localMode
	}
	return pushedDown
}

// clearNegativeZeros replaces -0 in decoded JSON, because the encoding of samples between a shard
// and Thanos omits zeros of both signs.
func clearNegativeZeros(v any) any {
	switch v := v.(type) {
	case map[string]any:
		for key, element := range v {
			v[key] = clearNegativeZeros(element)
		}
	case []any:
		for i, element := range v {
			v[i] = clearNegativeZeros(element)
		}
	case string:
		if v == "-0" {
			return "0"
		}
	}
	return v
}

// difference describes one series in which got differs from r.
func (r fleetResult) difference(got fleetResult) string {
	for _, all := range []map[string]any{r.Series, got.Series} {
		for labels := range all {
			if !nearlyEqual(r.Series[labels], got.Series[labels]) {
				return fmt.Sprintf("%s\nwant %v\ngot  %v", labels, r.Series[labels], got.Series[labels])
			}
		}
	}
	return fmt.Sprintf("want a %s, got a %s", r.Type, got.Type)
}
