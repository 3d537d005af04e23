// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package blockdedup deduplicates the recorded history of HA replicas, such as the blocks of two
// Thanos sidecars. Replicas scrape at different moments and have counters of their own, so their
// interleaved samples would double counts and look like counter resets.
//
// At any time, all series of a metric family come from one replica. The replicas have a fixed
// order, and a later one only fills the gaps of those before it. Samples are skipped, but never
// changed.
//
// The election runs on fixed windows of time, and reads a fixed margin around each window. Its
// result therefore depends only on the samples: not on the range or the matchers of a query, nor on
// the blocks that hold the samples.
//
// In a bucket, a replica with stale markers, up == 0 or a pending alert also yields to a replica
// with better data. The method has these limits:
//
//   - If a switch to another replica would make a counter decrease, up to four scrapes are skipped,
//     because rate would take the decrease for a reset.
//   - Replicas can have unrelated counters with equal labels, such as their own metrics. A rate
//     whose range spans both counters is wrong, so a gap of up to an hour in such a series stays
//     empty. A longer gap is filled except for about 5 minutes at each end.
//   - Queries cost more where replicas overlap or adjoin, because they read whole histograms, and
//     more than an hour beyond each end of their range.
//   - The series and label APIs list the series of all replicas, because choosing a replica would
//     mean comparing their samples.
//
// This package works on stored samples. Package fsm deduplicates HA replicas as they write.
package blockdedup

import (
	"context"
	"math"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
)

// All times are in milliseconds.
const (
	minute = int64(60_000)
	// window is the time range of one election.
	window = 120 * minute
	// The margins cover every sample that affects a decision within the window, so that the
	// elections of adjacent windows agree at their boundary. See warmUp and maxUnfilledGap.
	marginBefore = 90 * minute
	marginAfter  = 70 * minute

	// Lookback is how long a sample stays visible to PromQL by default. A Merge may return a stale
	// marker that long after the last sample of a replica.
	Lookback = 5 * minute
)

// CommonLabels are the external labels by which Thanos users commonly distinguish replicas.
var CommonLabels = []string{"replica", "prometheus_replica", "__replica__"}

// stored is the replica number of Merge.Stored.
const stored = 0

// windowOf returns the start of the window that contains t. It clamps t to avoid overflows.
func windowOf(t int64) int64 {
	t = min(max(t, math.MinInt64/2), math.MaxInt64/2)
	return t - (t%window+window)%window
}

// Widen returns the closed range that must be read to deduplicate the closed range [mint, maxt].
func Widen(mint, maxt int64) (from, to int64) {
	return windowOf(mint) - marginBefore, windowOf(maxt) + window + marginAfter - 1
}

// A Selector returns the matching series of one replica, sorted by labels. It is called several
// times for one query, and the series must stay valid until the query ends.
type Selector func(ctx context.Context, ms ...*labels.Matcher) storage.SeriesSet

// SelectorOf returns a Selector for the whole time range of q.
func SelectorOf(q storage.Querier) Selector {
	return func(ctx context.Context, ms ...*labels.Matcher) storage.SeriesSet {
		return q.Select(ctx, true, nil, append([]*labels.Matcher(nil), ms...)...) // TSDB sorts them.
	}
}

// Merge deduplicates the closed range [MinTime, MaxTime]. Its selectors must cover the range that
// Widen returns.
type Merge struct {
	// Stored, if it is not nil, is a replica whose samples are all visible anyway. It precedes the
	// others and never yields to them.
	Stored Selector
	// Replicas are in order of precedence.
	Replicas         []Selector
	MinTime, MaxTime int64
	// Reserve, if it is not nil, accounts for memory that is held until the query ends. An error
	// fails the query.
	Reserve func(bytes int64) error
}

// Select returns the series of m.Replicas, sorted by labels, with the samples that should be
// visible in addition to those of m.Stored. A series may have no samples.
func (m *Merge) Select(ctx context.Context, ms ...*labels.Matcher) storage.SeriesSet {
	return &seriesSet{merge: m, ctx: ctx, matchers: ms, join: m.join(ctx, ms)}
}

// Elect deduplicates the copies of one series, given in order of precedence, in the closed range
// [mint, maxt]. Unlike Merge.Select, it sees neither the series' family nor the margins, so its
// choice of a replica may depend on the range.
func Elect(ctx context.Context, copies []storage.Series, mint, maxt int64) storage.Series {
	m := &member{labels: copies[0].Labels(), copies: append([]storage.Series{stored: nil}, copies...)}
	m.family = &family{merge: &Merge{MinTime: mint, MaxTime: maxt}, ctx: ctx, members: []*member{m}}
	return m
}

func (m *Merge) join(ctx context.Context, ms []*labels.Matcher) *join {
	sets := []storage.SeriesSet{stored: storage.EmptySeriesSet()}
	if m.Stored != nil {
		sets[stored] = m.Stored(ctx, ms...)
	}
	for _, replica := range m.Replicas {
		sets = append(sets, replica(ctx, ms...))
	}
	return newJoin(sets)
}

func (m *Merge) reserve(bytes int) error {
	if m.Reserve == nil {
		return nil
	}
	return m.Reserve(int64(bytes))
}
