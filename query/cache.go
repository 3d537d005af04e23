// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

// The code in cache*.go keeps the results of range queries, so that a dashboard that refreshes
// evaluates only the steps that are new or whose samples have changed.
//
// An answer from the cache equals the answer without it. The storage reports every change of its
// samples (CacheSource), the planner decides whether the steps of a query are independent
// (CachedQuery), and cache_reuse.go decides whether values, annotations and the sample limit can be
// derived from parts. In any doubt, the whole query is evaluated.
//
// A cached query can succeed where an evaluation would fail for lack of time, memory or the bucket.
// If the new steps cannot be combined with the cached ones, both attempts count toward the timeout.
// A cached point takes 16 bytes, and does not count in prometheus_engine_query_samples_total.
//
// # Limits of reuse
//
// Nothing is reused for instant queries, stats, info(), remote_read, the feature query-cost, island
// mode, queries of an HA standby's samples, and results with a storage warning or above a quarter
// of the cache. A query is also evaluated in full if at most a quarter of its steps can be reused.
//
// These are reused only for the same range:
//
//   - @, start(), end(), range(), start_timestamp and delayed name removal;
//   - queries above half of --query.max-samples;
//   - annotations that count occurrences or do not recur in the new steps;
//   - histogram_count, histogram_sum, histogram_avg, timestamp and absent, unless each selector in
//     them is their direct argument or that of rate, increase, irate, delta, count_over_time or
//     present_over_time;
//   - an aggregation with a computed parameter;
//   - an aggregation that is not streamed, such as quantile, of more than a selector or its range
//     function.
//
// An aggregation of aggregations or joins can depend on the order of its series. That is true of
// avg, stddev, stdvar, native histograms, a tie for the last place of topk, and a sum of n series
// whose values differ by a factor above 2^52/n^2. It is reused only while no series starts, ends or
// has a gap, and only for the same range if it aggregates the result of "or" or topk.

import (
	"container/list"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	// maxRanges limits the entries of one key, such as a panel that is open with several ranges.
	maxRanges = 4
	// An entry may take 1/maxEntryDivisor of the cache, so that it cannot displace all others.
	maxEntryDivisor = 4
	// maxIdle is how long an entry stays without being used. Otherwise the cache of a small node would
	// grow for weeks, to several times the rest of its heap, with results that nobody asks for again.
	maxIdle = 6 * time.Hour
)

// CacheSource reports the changes of the samples that queries read.
type CacheSource interface {
	// Version and Since are those of a storage.Journal.
	Version() uint64
	Since(version uint64) []storage.ChangeRange
	// Untracked reports whether a selector may now read samples whose changes are not reported.
	Untracked(context.Context, *promstorage.SelectHints, []*labels.Matcher) bool
}

// CacheOptions configures a Cache.
type CacheOptions struct {
	Source     CacheSource
	MaxBytes   int64
	Memory     *memory.Policy
	Registerer prometheus.Registerer
}

// Cache is safe for concurrent use.
type Cache struct {
	CacheOptions
	hits, misses, evictions, reusedSteps prometheus.Counter

	bytes atomic.Int64 // Written with mu held.

	mu      sync.Mutex
	entries map[CacheKey][]*entry
	recent  list.List // Of *entry, the most recently used first.
}

// NewCache returns an empty cache. The caller must also call Run.
func NewCache(o CacheOptions) *Cache {
	c := &Cache{CacheOptions: o, entries: map[CacheKey][]*entry{}}
	counter := func(name, help string) prometheus.Counter {
		return promauto.With(o.Registerer).NewCounter(prometheus.CounterOpts{Name: "deucalion_result_cache_" + name, Help: help})
	}
	c.hits = counter("hits_total", "Range queries that reused some or all steps of a cached result.")
	c.misses = counter("misses_total", "Range queries that consulted the result cache, but were evaluated in full.")
	c.evictions = counter("evictions_total", "Results that were dropped from the cache to free memory.")
	c.reusedSteps = counter("reused_steps_total", "Steps of range queries that came from the result cache.")
	promauto.With(o.Registerer).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_result_cache_bytes", Help: "Memory of the cached results of range queries, in bytes.",
	}, func() float64 { return float64(c.bytes.Load()) })
	o.Memory.Track(memory.ResultCache, c.bytes.Load)
	return c
}

// Run gives memory back to the other consumers, until ctx is canceled.
func (c *Cache) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-timeutil.Next(time.Second):
			c.Shrink()
		}
	}
}

func (c *Cache) limit() int64 { return min(c.MaxBytes, c.Memory.Allowance(memory.ResultCache)) }

// Shrink drops the idle entries, and evicts others until the cache is within its limits. c may be nil.
func (c *Cache) Shrink() {
	if c == nil || c.bytes.Load() == 0 {
		return
	}
	limit := c.limit()
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.recent.Len() > 0 {
		oldest := c.recent.Back().Value.(*entry)
		if time.Since(oldest.usedAt) < maxIdle {
			if c.bytes.Load() <= limit {
				return
			}
			c.evictions.Inc() // Only these would be avoided by a larger cache.
		}
		c.remove(oldest)
	}
}

// Begin starts a request, and must precede the opening of its querier. The caller must call Close on
// the result. Identical requests do not wait for each other, because the wait could use up the
// timeout of a request that would succeed by itself.
func (c *Cache) Begin(r CacheRequest) *CacheLookup {
	return &CacheLookup{CacheRequest: r, cache: c, base: c.find(r), version: c.Source.Version()}
}

// Close counts the request as a miss, unless it has reused a result.
func (l *CacheLookup) Close() {
	if !l.hit {
		l.cache.misses.Inc()
	}
}

// find returns the entry with the range of r, or else the one that overlaps it most, or nil.
func (c *Cache) find(r CacheRequest) (best *entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.entries[r.CacheKey] {
		if e.CacheRequest == r || e.overlap(r) > 0 && (best == nil || best.CacheRequest != r && e.overlap(r) >= best.overlap(r)) {
			best = e
		}
	}
	if best != nil {
		c.recent.MoveToFront(best.element)
		best.usedAt = time.Now()
	}
	return best
}

// add stores e in place of the entries that it has largely superseded.
func (c *Cache) add(e *entry) {
	if e.bytes > c.limit()/maxEntryDivisor {
		return
	}
	defer c.Shrink()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, old := range slices.Clone(c.entries[e.CacheKey]) {
		superseded := old.overlap(e.CacheRequest) >= (old.End-old.Start)/4*3
		if superseded {
			c.remove(old)
		}
	}
	same := c.entries[e.CacheKey]
	if len(same) == maxRanges {
		c.remove(same[0])
		c.evictions.Inc()
	}
	c.entries[e.CacheKey] = append(c.entries[e.CacheKey], e)
	e.element, e.usedAt = c.recent.PushFront(e), time.Now()
	c.bytes.Add(e.bytes)
}

func (c *Cache) remove(e *entry) {
	c.entries[e.CacheKey] = slices.DeleteFunc(c.entries[e.CacheKey], func(x *entry) bool { return x == e })
	if len(c.entries[e.CacheKey]) == 0 {
		delete(c.entries, e.CacheKey)
	}
	c.recent.Remove(e.element)
	c.bytes.Add(-e.bytes)
}

type cacheableKey struct{}

// WithCacheable returns a context for a range query that may use the result cache, because its
// caller neither modifies the result nor shows statistics.
func WithCacheable(ctx context.Context) context.Context {
	return context.WithValue(ctx, cacheableKey{}, true)
}

// cacheable reports whether ctx is derived from WithCacheable.
func cacheable(ctx context.Context) bool { return ctx.Value(cacheableKey{}) != nil }
