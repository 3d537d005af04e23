// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package writers

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	own "github.com/deucaliondb/deucalion/storage"
)

// arrivalBytes is the memory of one sample in Arrivals.
const arrivalBytes = 56

// Arrivals records when the samples with exposed timestamps were first scraped. A late rule evaluation
// must not see those of a later scrape, because it does not see the rest of that scrape, such as the
// stale markers of the series that they replace. The zero value records nothing. Safe for concurrent use.
type Arrivals struct {
	mu        sync.RWMutex // Protects the fields below.
	covered   Range
	limit     int64
	scrapedAt map[sampleID]int64
}

type sampleID struct {
	hash uint64
	t    int64
}

// Reset forgets all samples, and from now on records those in a range, within maxBytes.
func (a *Arrivals) Reset(covered Range, maxBytes int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.covered, a.limit, a.scrapedAt = covered, maxBytes/arrivalBytes, map[sampleID]int64{}
}

// Record notes a scrape. It must be called before the samples become visible.
func (a *Arrivals) Record(at int64, samples []Sample) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, x := range samples {
		if int64(len(a.scrapedAt)) >= a.limit {
			return
		}
		id := sampleID{x.Hash, x.T}
		isCovered := a.covered.From <= x.T && x.T < a.covered.To
		if x.T != at && isCovered && a.scrapedAt[id] == 0 {
			a.scrapedAt[id] = at
		}
	}
}

type lateSlotKey struct{}

// WithLateSlot returns a context for the queries of a rule evaluation that was due at slot.
func WithLateSlot(ctx context.Context, slot time.Time) context.Context {
	return context.WithValue(ctx, lateSlotKey{}, slot.UnixMilli())
}

// Querier returns q, except that a context from WithLateSlot hides the samples scraped after its slot.
func (a *Arrivals) Querier(q storage.Querier) storage.Querier { return arrivedQuerier{q, a} }

type arrivedQuerier struct {
	storage.Querier
	arrivals *Arrivals
}

func (q arrivedQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
	set := q.Querier.Select(ctx, sorted, hints, matchers...)
	slot, isLate := ctx.Value(lateSlotKey{}).(int64)
	if !isLate {
		return set
	}
	return arrivedSet{set, q.arrivals, slot}
}

type arrivedSet struct {
	storage.SeriesSet
	arrivals *Arrivals
	slot     int64
}

func (s arrivedSet) At() storage.Series {
	series := s.SeriesSet.At()
	return &storage.SeriesEntry{Lset: series.Labels(), SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator {
		b, hash := &buffer{}, labels.StableHash(series.Labels())
		b.load(series, math.MinInt64+1, math.MaxInt64)
		s.arrivals.mu.RLock()
		defer s.arrivals.mu.RUnlock()
		b.samples = slices.DeleteFunc(b.samples, func(x own.Sample) bool { return s.arrivals.scrapedAt[sampleID{hash, x.T}] > s.slot })
		return b
	}}
}
