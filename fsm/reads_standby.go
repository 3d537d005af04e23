// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"errors"
	"sync"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/fsm/dedup"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// standbyQuerier continues the series of an overdue HA replica with the samples that deduplication
// still holds, so that queries and alerts see no gap during a failover.
type standbyQuerier struct {
	promstorage.Querier
	f          *FSM
	mint, maxt int64

	mu        sync.Mutex // Guards the fields below.
	latest    promstorage.Querier
	takeovers uint64                // Value of localState.takeovers when latest was opened.
	reopened  []promstorage.Querier // The values of latest other than the embedded Querier.
}

// Select implements storage.Querier. Only selectors with hints, which are those of PromQL and
// federation, see held samples.
func (q *standbyQuerier) Select(ctx context.Context, sorted bool, h *promstorage.SelectHints, ms ...*labels.Matcher) promstorage.SeriesSet {
	if h == nil || h.Func == "series" || h.Limit != 0 {
		return q.Querier.Select(ctx, sorted, h, ms...)
	}
	tails, err := q.f.heldSamples(ctx, max(h.Start, q.mint), min(h.End, q.maxt), h.Range, ms)
	if err != nil {
		return promstorage.ErrSeriesSet(err)
	}
	from, err := q.sinceLastTakeover()
	if err != nil {
		return promstorage.ErrSeriesSet(err)
	}
	stored := from.Select(ctx, sorted, h, ms...)
	if len(tails) == 0 {
		return stored
	}
	return &continuedSet{SeriesSet: stored, tails: tails}
}

func (f *FSM) heldSamples(ctx context.Context, start, end, window int64, ms []*labels.Matcher) ([]dedup.Tail, error) {
	t := f.replicated.table.Load()
	if seriesutil.FlagsOf(ctx).Has(seriesutil.NoHeldSamples) || t.Elections.IsEmpty() {
		return nil, nil
	}
	return t.Elections.Preview(ctx, dedup.Selector{
		SentTo: t.Senders.Newest(), Matchers: ms, Start: start, End: end, Range: window,
		RulesByName: !f.legacy().rulesByTimestamps,
	})
}

// ShowsHeldSamples reports whether a PromQL selector may now see samples that HA deduplication has
// not stored yet.
func (f *FSM) ShowsHeldSamples(ctx context.Context, h *promstorage.SelectHints, ms []*labels.Matcher) bool {
	tails, err := f.heldSamples(ctx, max(h.Start, f.Cutoff()), h.End, h.Range, ms)
	return len(tails) > 0 || err != nil
}

// sinceLastTakeover returns a querier that sees the samples of all takeovers so far. A querier sees
// only what was committed when it was opened, so it would miss the samples that have left the
// tracker since.
func (q *standbyQuerier) sinceLastTakeover() (promstorage.Querier, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if n := q.f.local.takeovers.Load(); n != q.takeovers {
		latest, err := q.f.replicated.store.Querier(q.mint, q.maxt)
		if err != nil {
			return nil, err
		}
		q.latest, q.takeovers, q.reopened = latest, n, append(q.reopened, latest)
	}
	return q.latest, nil
}

// Close implements storage.Querier.
func (q *standbyQuerier) Close() error {
	err := q.Querier.Close()
	for _, x := range q.reopened {
		err = errors.Join(err, x.Close())
	}
	return err
}

// continuedSet merges a sorted set of stored series with their sorted tails.
type continuedSet struct {
	promstorage.SeriesSet
	tails   []dedup.Tail
	next    promstorage.Series // The stored series that has been read but not returned, or nil.
	current promstorage.Series
	drained bool // Whether the stored series are exhausted.
}

// Next implements storage.SeriesSet.
func (s *continuedSet) Next() bool {
	if s.next == nil && !s.drained {
		if s.drained = !s.SeriesSet.Next(); !s.drained {
			s.next = s.SeriesSet.At()
		}
	}
	order := 0
	switch {
	case s.drained && (len(s.tails) == 0 || s.Err() != nil):
		return false
	case s.drained:
		order = 1
	case len(s.tails) == 0:
		order = -1
	default:
		order = labels.Compare(s.next.Labels(), s.tails[0].Labels)
	}
	if order < 0 {
		s.current, s.next = s.next, nil
		return true
	}
	s.current, s.tails = tailSeries(s.tails[0]), s.tails[1:]
	if order == 0 {
		s.current, s.next = querier.Overlay(s.next, s.current), nil
	}
	return true
}

// At implements storage.SeriesSet.
func (s *continuedSet) At() promstorage.Series { return s.current }

func tailSeries(t dedup.Tail) promstorage.Series {
	samples := make([]chunks.Sample, len(t.Samples))
	for i, x := range t.Samples {
		samples[i] = tailSample{x}
	}
	return promstorage.NewListSeries(t.Labels, samples)
}

// tailSample implements chunks.Sample. Its histograms are copies without a counter reset hint,
// because the sender's hint refers to a sample that may not be stored.
type tailSample struct{ x storage.Sample }

func (s tailSample) T() int64            { return s.x.T }
func (s tailSample) ST() int64           { return s.x.ST }
func (s tailSample) F() float64          { return s.x.V }
func (s tailSample) Copy() chunks.Sample { return s }

func (s tailSample) H() *histogram.Histogram {
	h := s.x.H.Copy()
	h.CounterResetHint = withoutResetHint(h.CounterResetHint)
	return h
}

func (s tailSample) FH() *histogram.FloatHistogram {
	if s.x.H != nil {
		return s.H().ToFloat(nil)
	}
	h := s.x.FH.Copy()
	h.CounterResetHint = withoutResetHint(h.CounterResetHint)
	return h
}

func (s tailSample) Type() chunkenc.ValueType {
	switch {
	case s.x.H != nil:
		return chunkenc.ValHistogram
	case s.x.FH != nil:
		return chunkenc.ValFloatHistogram
	}
	return chunkenc.ValFloat
}

func withoutResetHint(hint histogram.CounterResetHint) histogram.CounterResetHint {
	if hint == histogram.GaugeType {
		return hint
	}
	return histogram.UnknownCounterReset
}
