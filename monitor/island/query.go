// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/monitor/appender/writers"
	"github.com/deucaliondb/deucalion/storage/gaps"
	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// source queries the replicated state and the samples that it still lacks: in island mode those of
// the local store, and afterward those of the former islands.
type source struct {
	replicated storage.SampleAndChunkQueryable
	island     *Island
	strict     bool // See Complete.
}

// Source returns the storage for queries and rules. Results carry a warning if they lack samples
// that a former island has not merged yet. GapSource has the warning of island mode.
func (i *Island) Source() storage.SampleAndChunkQueryable { return source{i.opts.FSM, i, false} }

// Complete is like Source for the readers that cannot pass on a warning, such as federation. A result
// that would lack samples fails instead. replicated is a view of the replicated state.
func (i *Island) Complete(replicated storage.SampleAndChunkQueryable) storage.SampleAndChunkQueryable {
	return source{replicated, i, true}
}

// HasUnmerged reports whether Source returns more than the replicated state in a closed range, or should.
func (i *Island) HasUnmerged(mint, maxt int64) bool {
	return i.active.Load() != nil || i.currentGap().overlaps(mint, maxt)
}

// GapSource returns the gap of island mode, and those of the outages that former islands have yet
// to merge. It omits a node that was only cut off or has not returned. See unmerged.optional.
func (i *Island) GapSource() gaps.Source {
	find := func(_, _ int64) (found []gaps.Gap) {
		notice := i.Notice()
		if notice != "" {
			found = append(found, gaps.Gap{Kind: gaps.Island, From: math.MinInt64, To: math.MaxInt64, Text: notice})
		}
		for _, u := range i.currentGap().islands {
			if !u.optional && u.mint <= u.maxt {
				text := fmt.Sprintf("node %s has not merged its samples of an outage yet", u.id)
				found = append(found, gaps.Gap{Kind: gaps.Unmerged, From: u.mint, To: u.maxt, Text: text})
			}
		}
		return found
	}
	return gaps.Source{Kinds: gaps.Island | gaps.Unmerged, Find: find}
}

func (s source) Querier(mint, maxt int64) (storage.Querier, error) {
	if e := s.island.active.Load(); e != nil && e.acquire() {
		return s.islandQuerier(e, mint, maxt)
	}
	g := s.island.currentGap() // First, because a gap ends only after its samples have been imported.
	q, err := s.replicated.Querier(mint, maxt)
	if err != nil || !g.overlaps(mint, maxt) {
		return q, err
	}
	warned := &warningQuerier{Querier: q, release: func() {}, warnings: annotations.New().Add(errLabelsUnmerged)}
	return &gapQuerier{Querier: warned, source: s, gap: g, mint: mint, maxt: maxt}, nil
}

// islandQuerier releases e when its result is closed.
func (s source) islandQuerier(e *episode, mint, maxt int64) (storage.Querier, error) {
	replicated, err := s.replicated.Querier(mint, maxt)
	if err != nil {
		e.release()
		return nil, err
	}
	local, err := s.island.localQuerier(e, mint, maxt)
	if err != nil {
		e.release()
		return nil, errors.Join(err, replicated.Close())
	}
	return &warningQuerier{Querier: seriesutil.MergeQueriers(querier.Overlay, replicated, e.arrivals.Querier(local)), release: e.release}, nil
}

// localQuerier omits the samples of an earlier outage that the merge would omit. Another island may have
// merged its scrapes of the same intervals, and two interleaved scrapes look like a counter reset.
func (i *Island) localQuerier(e *episode, mint, maxt int64) (storage.Querier, error) {
	if e.overlap.From > maxt || max(mint, e.overlap.From) >= e.overlap.To {
		return e.db.Querier(mint, maxt)
	}
	filter, err := i.newFilter(e.store, writers.FilterOptions{Mint: mint, Maxt: maxt, Final: true})
	if err != nil {
		return nil, err
	}
	return filter.Querier(), nil
}

func (s source) ChunkQuerier(mint, maxt int64) (storage.ChunkQuerier, error) {
	if !s.island.HasUnmerged(mint, maxt) {
		return s.replicated.ChunkQuerier(mint, maxt)
	}
	q, err := s.Querier(mint, maxt)
	return chunkQuerier{q}, err
}

// chunkQuerier encodes the samples of a querier.
type chunkQuerier struct{ storage.Querier }

func (q chunkQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, matchers ...*labels.Matcher) storage.ChunkSeriesSet {
	return storage.NewSeriesSetToChunkSet(q.Querier.Select(ctx, sorted, hints, matchers...))
}

// warningQuerier adds warnings to the results of label queries.
type warningQuerier struct {
	storage.Querier
	release  func()
	warnings annotations.Annotations
}

func join(a, b annotations.Annotations) (all annotations.Annotations) {
	all.Merge(a)
	return all.Merge(b)
}

func (q *warningQuerier) LabelValues(ctx context.Context, name string, hints *storage.LabelHints,
	matchers ...*labels.Matcher,
) ([]string, annotations.Annotations, error) {
	values, warnings, err := q.Querier.LabelValues(ctx, name, smallest(hints), matchers...)
	return values, join(warnings, q.warnings), err
}

func (q *warningQuerier) LabelNames(ctx context.Context, hints *storage.LabelHints,
	matchers ...*labels.Matcher,
) ([]string, annotations.Annotations, error) {
	names, warnings, err := q.Querier.LabelNames(ctx, smallest(hints), matchers...)
	return names, join(warnings, q.warnings), err
}

// smallest makes the local store apply a limit as the replicated state does. By default, TSDB keeps
// the values that it has seen first.
func smallest(hints *storage.LabelHints) *storage.LabelHints {
	if hints == nil {
		return nil
	}
	return &storage.LabelHints{Limit: hints.Limit, LimitSmallest: true}
}

func (q *warningQuerier) Close() error {
	defer q.release()
	return q.Querier.Close()
}
