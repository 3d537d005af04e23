// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"context"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Querier implements storage.Queryable.
func (q *query) Querier(mint, maxt int64) (storage.Querier, error) {
	p := q.plan
	if len(p.ordered) == 0 { // There will be no call of Select.
		if err := p.prepare(); err != nil {
			return nil, err
		}
	}
	var err error
	if p.storage, err = q.data.Querier(mint, maxt); err != nil {
		return nil, err
	}
	return &selectingQuerier{Querier: p.storage, plan: p}, nil
}

// selectingQuerier passes the engine's calls of Select to the storage. The engine makes one for each
// selector before it evaluates anything, so the last call starts the plan.
type selectingQuerier struct {
	storage.Querier
	plan  *plan
	calls int
}

// Select implements storage.Querier.
func (q *selectingQuerier) Select(ctx context.Context, sorted bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	p := q.plan
	q.calls++
	if q.calls > len(p.ordered) {
		return p.selectForInfo(sorted, h, ms)
	}
	p.ctx = ctx // It has the query's deadline.
	s := p.ordered[q.calls-1]
	s.hints = *h
	if p.cached == nil {
		p.selectFor(s)
	}
	switch {
	case q.calls < len(p.ordered):
	case p.cached == nil:
		p.start()
	default:
		p.startCached()
	}
	return s.replay()
}

// selectFor asks the storage for the series of s.
func (p *plan) selectFor(s *selection) {
	p.task.Yield(p.ctx)
	ctx, h := readbudget.WithFootprint(p.ctx, readbudget.Footprint{}), s.hints // selection.load charges the series.
	switch v := s.selector; {
	case v.SkipHistogramBuckets: // The engine compares each histogram with the previous one.
		ctx = seriesutil.WithFlags(ctx, seriesutil.ResetHints)
	case h.Step == 0 && h.Range == 0 && !v.Smoothed && !v.Anchored && !p.engine.opts.NoFastPaths:
		ctx = seriesutil.WithFlags(ctx, seriesutil.LatestOnly)
	}
	if p.cached != nil && !p.cached.untracked { // A part of the range must not show any either.
		ctx = seriesutil.WithFlags(ctx, seriesutil.NoHeldSamples)
	}
	s.set = p.selectSeries(ctx, false, &h, s.selector.LabelMatchers)
}

// selectForInfo serves the function info, which selects further series during the evaluation. The
// storage must not get the engine's context, whose method Err can block.
func (p *plan) selectForInfo(sorted bool, h *storage.SelectHints, ms []*labels.Matcher) storage.SeriesSet {
	perSeries := readbudget.Footprint{Series: selectedSeriesBytes + engineSeriesBytes, Label: 2}
	return p.selectSeries(readbudget.WithFootprint(p.ctx, perSeries), sorted, h, ms)
}

func (p *plan) selectSeries(ctx context.Context, sorted bool, h *storage.SelectHints, ms []*labels.Matcher) storage.SeriesSet {
	set := p.storage.Select(ctx, sorted, h, ms...)
	if !p.engine.engineOpts.EnableQueryCost {
		return set
	}
	return &nonEmptySet{SeriesSet: set, mint: h.Start, maxt: h.End}
}

// nonEmptySet omits the series that have no sample in a range. Whether the storage returns
// those depends on its chunks, which differ between nodes, but all must agree on a series limit.
type nonEmptySet struct {
	storage.SeriesSet
	mint, maxt int64
	current    storage.Series
	it         chunkenc.Iterator
}

// Next implements storage.SeriesSet.
func (s *nonEmptySet) Next() bool {
	for s.SeriesSet.Next() {
		s.current = s.SeriesSet.At()
		s.it = s.current.Iterator(s.it)
		if s.it.Seek(s.mint) != chunkenc.ValNone && s.it.AtT() <= s.maxt || s.it.Err() != nil {
			return true
		}
	}
	return false
}

// At implements storage.SeriesSet.
func (s *nonEmptySet) At() storage.Series { return s.current }
