// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// Querier returns a querier over all tiers for the closed range [mint, maxt], clamped to the
// retention cutoff.
//
// Results depend only on the logical state and not on the physical layout: series are sorted,
// samples are trimmed to the range, label names and values are exact, and counter reset hints are
// removed because they depend on chunk boundaries. The exception is that a series may be returned
// without samples, which PromQL ignores. Use ExactQuerier to avoid that.
func (s *storeState) Querier(mint, maxt int64) (storage.Querier, error) {
	return s.querier(visible, mint, maxt, false)
}

// ExactQuerier is like Querier, but is meant for readers of raw samples. It omits series without
// samples in the range, and returns every stale marker as a float, because the log does not record
// the type of a marker and each memtable has to guess it.
func (s *storeState) ExactQuerier(mint, maxt int64) (storage.Querier, error) {
	return s.querier(visible, mint, maxt, true)
}

// RetainedQuerier is like ExactQuerier, but includes the samples that are hidden during the undo
// window of the retention.
func (s *storeState) RetainedQuerier(mint, maxt int64) (storage.Querier, error) {
	return s.querier(retained, mint, maxt, true)
}

func (s *storeState) querier(in scope, mint, maxt int64, exact bool) (*storeQuerier, error) {
	erasures := s.erasures.Load()
	mint, ts, rs, err := s.openTiers(in, mint, maxt)
	if err != nil {
		return nil, err
	}
	q := &storeQuerier{Querier: querier.Querier{MinTime: mint, MaxTime: maxt, Exact: exact, Note: unchanged}}
	for i, t := range ts {
		q.add(t, rs[i])
	}
	q.pinned = &pinnedTiers{store: s, tiers: ts, erasures: erasures}
	return q, nil
}

func (q *storeQuerier) add(t tier, r tierReader) {
	q.tiers, q.readers, q.Sources = append(q.tiers, t), append(q.readers, r), append(q.Sources, t.source(r, q.MinTime, q.MaxTime))
}

// ChunkQuerier returns the samples of an ExactQuerier as chunks. See querier.ToChunks.
func (s *storeState) ChunkQuerier(mint, maxt int64) (storage.ChunkQuerier, error) {
	q, err := s.querier(visible, mint, maxt, true)
	if err != nil {
		return nil, err
	}
	return chunkQuerier{q}, nil
}

// VisitSources calls visit for each memtable and block that may have samples up to maxt. It also
// passes the retention cutoff, which the sources do not apply.
func (s *storeState) VisitSources(maxt int64, visit func(source *querier.Source, cutoff int64) error) error {
	return s.visitSources(visible, maxt, visit)
}

// VisitRetainedSources is like VisitSources, with the samples of RetainedQuerier.
func (s *storeState) VisitRetainedSources(maxt int64, visit func(source *querier.Source, cutoff int64) error) error {
	return s.visitSources(retained, maxt, visit)
}

func (s *storeState) visitSources(in scope, maxt int64, visit func(source *querier.Source, cutoff int64) error) error {
	q, err := s.querier(in, NoTime, maxt, false)
	if err != nil {
		return err
	}
	for i := 0; i < len(q.Sources) && err == nil; i++ {
		err = visit(q.Sources[i], q.MinTime)
	}
	return errors.Join(err, q.Close())
}

// storeQuerier adds Close, which releases the tiers, to a querier.Querier.
type storeQuerier struct {
	querier.Querier
	tiers   []tier
	readers []tierReader // readers[i] reads tiers[i].
	pinned  *pinnedTiers // Nil for a snapshot, and after Close.
	pin     readbudget.Pin
}

var _ querier.CardinalityScanner = (*storeQuerier)(nil)

// attach lets the read in ctx, if there is one, be aborted when the tiers are in the way of writes.
func (q *storeQuerier) attach(ctx context.Context) {
	if q.pinned != nil {
		q.pin.Attach(ctx, q.pinned)
	}
}

func (q *storeQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	q.attach(ctx)
	return q.Querier.Select(ctx, sorted, hints, ms...)
}

func (q *storeQuerier) LabelValues(
	ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher,
) ([]string, annotations.Annotations, error) {
	q.attach(ctx)
	return q.Querier.LabelValues(ctx, name, hints, ms...)
}

func (q *storeQuerier) LabelNames(
	ctx context.Context, hints *storage.LabelHints, ms ...*labels.Matcher,
) ([]string, annotations.Annotations, error) {
	q.attach(ctx)
	return q.Querier.LabelNames(ctx, hints, ms...)
}

func (q *storeQuerier) ScanSizes(ctx context.Context, mint int64, ms []*labels.Matcher, visit func(*querier.CardinalitySeries) error) error {
	q.attach(ctx)
	return q.Querier.ScanSizes(ctx, mint, ms, visit)
}

func (q *storeQuerier) Close() error {
	q.pin.Detach()
	q.pinned = nil
	tiers, readers := q.tiers, q.readers
	q.tiers, q.readers, q.Sources = nil, nil, nil // Make Close idempotent.
	return closeTiers(tiers, readers)
}

type chunkQuerier struct{ *storeQuerier }

func (q chunkQuerier) Select(ctx context.Context, _ bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	return querier.ToChunks(ctx, q.storeQuerier.Select(ctx, true, hints, ms...))
}

// addBlock adds a block to q. The block does not have to be installed.
func (q *storeQuerier) addBlock(h blockView, e *Expiry) error {
	if !h.b.OverlapsClosedInterval(q.MinTime, q.MaxTime) {
		return nil
	}
	t := h.tier(e)
	r, err := t.open()
	if err != nil {
		return err
	}
	q.add(t, r)
	return nil
}
