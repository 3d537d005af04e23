// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

const queriesPerSeed = 1300

// Our engine has the values, errors, annotations and statistics of Prometheus's.
func TestRandomQueries(t *testing.T) {
	testseed.Run(t, func(t *testing.T, seed uint64) {
		r := newRandom(seed, 0)
		all := generateSeries(r, 1)
		store := loadStore(t, r, all)
		deleteRanges(t, r, store, all)
		db := loadTSDB(t, all, true)

		seen := coverage{methods: map[query.Method]int{}}
		for i := 1; i <= queriesPerSeed; i++ {
			t.Run(strconv.Itoa(i), func(t *testing.T) {
				r := newRandom(seed, i)
				q := generateRequest(r, 1)
				want, got := askStock(t, store, q), askOurs(t, store, q)
				if seen.add(q, got); refused(q, got.err) {
					return
				}
				failIf(t, compare(q, want, got), q, got, "our store")
				if !q.expr.has(seesEmptyBuckets) {
					failIf(t, compareWithTSDB(q, askStock(t, db, q), got), q, got, "a stock TSDB")
				}
				for _, q.limits = range chooseLimits(r, q, want.stats) {
					q.cpus = oneOf(r, cpuCounts...)
					checkLimits(t, store, q)
				}
			})
		}
		if seen.queries == queriesPerSeed { // Otherwise -run has selected some.
			seen.check(t)
		}
	})
}

// checkLimits compares a query with limits.
func checkLimits(t *testing.T, store *storage.Store, q request) {
	want, got := askStock(t, store, q), askOurs(t, store, q)
	if refused(q, got.err) {
		return
	}
	failIf(t, compare(q, want, got), q, got, "our store")
}

func failIf(t *testing.T, difference error, q request, got outcome, reference string) {
	t.Helper()
	if difference != nil {
		t.Fatalf("%s\nmethod %v differs from Prometheus's engine on %s in %v", q, got.method, reference, difference)
	}
}

// coverage counts the kinds of queries, so that the test cannot pass by comparing nothing.
type coverage struct {
	queries, withSeries, annotated, failed, invalid int
	littleMemory, refused                           int
	methods                                         map[query.Method]int
}

func (c *coverage) add(q request, got outcome) {
	c.queries++
	if q.memory > 0 {
		c.littleMemory++
	}
	if len(got.annotations) > 0 {
		c.annotated++
	}
	switch {
	case refused(q, got.err):
		c.refused++
	case got.invalid:
		c.invalid++
	case got.err != nil:
		c.failed++
	case len(got.series) > 0:
		c.withSeries++
		c.methods[got.method]++
	}
}

func (c *coverage) check(t *testing.T) {
	t.Logf("%+v", *c)
	require.Greater(t, c.withSeries, c.queries/2, "results with series")
	require.Greater(t, c.annotated, c.queries/20, "results with annotations")
	require.Greater(t, c.failed, c.queries/100, "failed queries")
	require.Less(t, c.invalid, c.queries/20, "invalid queries")
	require.Less(t, c.refused, c.littleMemory/4, "queries refused for lack of memory")
	require.Greater(t, c.methods[query.Streamed], c.queries/5, "streamed queries")
	require.Greater(t, c.methods[query.PartlyStreamed], c.queries/100, "partly streamed queries")
	require.Greater(t, c.methods[query.ByEngine], c.queries/100, "queries left to Prometheus's engine")
}
