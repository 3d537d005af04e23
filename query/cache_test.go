// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/storage"
)

type source struct{ storage.Journal }

func (*source) Untracked(context.Context, *promstorage.SelectHints, []*labels.Matcher) bool {
	return false
}

const step = 60_000

// ask requests 1,000 steps from the given one on, and returns how many it had to evaluate.
func ask(c *Cache, query string, first int64) (evaluated int) {
	whole := storage.ChangeRange{From: first * step, To: (first + 999) * step}
	q := CachedQuery{Reads: []storage.ChangeRange{whole}, MaxSamples: 1e6, Reserve: func(int64) bool { return true }}
	q.Evaluate = func(r storage.ChangeRange) (CachePart, bool) {
		var s promql.Series
		for t := r.From; t <= r.To; t += step {
			s.Floats, evaluated = append(s.Floats, promql.FPoint{T: t}), evaluated+1
		}
		return CachePart{Matrix: promql.Matrix{s}, Combinable: true}, true
	}
	l := c.Begin(CacheRequest{CacheKey{Query: query, Step: step}, whole.From, whole.To})
	defer l.Close()
	if !l.Plan(q) || l.Reuse(q) == nil {
		p, _ := q.Evaluate(whole)
		l.Store(p)
	}
	return evaluated
}

func TestRefreshEvaluatesOnlyNewAndChangedSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &source{}
		c := NewCache(CacheOptions{Source: s, MaxBytes: 1 << 20})
		require.Equal(t, 1000, ask(c, "a", 0))
		require.Zero(t, ask(c, "a", 0))
		s.Record(storage.ChangeRange{From: 500 * step, To: 502 * step})
		require.Equal(t, 3+5, ask(c, "a", 5))
		require.Equal(t, 1, c.recent.Len(), "the new entry replaces the old one")
		require.Equal(t, []float64{2, 1, 1992}, []float64{testutil.ToFloat64(c.hits), testutil.ToFloat64(c.misses), testutil.ToFloat64(c.reusedSteps)})
	})
}

func TestIdenticalRequestsDoNotWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // A wait would be reported as a deadlock.
		c := NewCache(CacheOptions{Source: &source{}, MaxBytes: 1 << 20})
		stalled := c.Begin(CacheRequest{CacheKey{Query: "a", Step: step}, 0, 999 * step})
		defer stalled.Close()
		require.Equal(t, 1000, ask(c, "a", 0))
		require.Zero(t, ask(c, "a", 0))
	})
}

func TestUnusedResultsExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewCache(CacheOptions{Source: &source{}, MaxBytes: 1 << 20})
		go c.Run(t.Context())
		ask(c, "daily", 0)
		ask(c, "often", 0)
		both := c.bytes.Load()
		for range 7 {
			time.Sleep(time.Hour)
			require.Zero(t, ask(c, "often", 0))
		}
		require.Equal(t, both/2, c.bytes.Load())
		require.Equal(t, 1000, ask(c, "daily", 0))
		require.Zero(t, testutil.ToFloat64(c.evictions), "evictions tell the operator to enlarge the cache")
	})
}

type cacheHeap int64

func (h cacheHeap) Limit() int64        { return int64(h) }
func (cacheHeap) Live() (int64, uint64) { return 0, 1 }
func (cacheHeap) Collect()              {}

func TestCacheYieldsItsMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const usable = 100 << 20
		policy := memory.NewWithHeap(cacheHeap(memory.LimitFor(usable)))
		c, before := NewCache(CacheOptions{Source: &source{}, MaxBytes: 100_000, Memory: policy}), policy.BurstAllowance(memory.Queries)
		go c.Run(t.Context())
		ask(c, "often", 0)
		for i := range 10 {
			ask(c, fmt.Sprint(i), 0)
			require.Zero(t, ask(c, "often", 0))
		}
		require.Positive(t, testutil.ToFloat64(c.evictions))
		require.InDelta(t, 85_000, policy.Used(memory.ResultCache), 15_000)
		require.Equal(t, before, policy.BurstAllowance(memory.Queries))
		policy.Track(memory.Series, func() int64 { return usable * 3 / 4 })
		time.Sleep(2 * time.Second)
		require.Zero(t, policy.Used(memory.ResultCache))
	})
}
