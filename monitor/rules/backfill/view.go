// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"context"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// ruleView is the storage that a rule queries: the stored samples and the new ones. For a stepwise
// rule, it hides the samples that would have been written after the evaluation.
type ruleView struct {
	slice *Slice
	rule  *rule
	at    int64
}

func (v ruleView) Querier(mint, maxt int64) (storage.Querier, error) {
	q, err := v.slice.opts.Source.Querier(mint, maxt)
	if err != nil {
		return nil, promql.ErrStorage{Err: err}
	}
	return viewQuerier{q, v}, nil
}

// horizon returns the time of the newest visible sample of a series.
func (v ruleView) horizon(ls labels.Labels) int64 {
	name := ls.Get(model.MetricNameLabel)
	for _, input := range v.rule.inputs {
		if input.name != name || !input.mayRecord(ls) {
			continue
		}
		if known := v.slice.series[name][string(ls.Bytes(nil))]; known != nil {
			input = known.rule // Several rules may match.
		}
		return v.at - v.rule.lag(input)
	}
	return v.at + v.rule.offset
}

type viewQuerier struct {
	storage.Querier
	view ruleView
}

func (q viewQuerier) Select(ctx context.Context, _ bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	set := q.Querier.Select(seriesutil.WithoutFlags(ctx, seriesutil.LatestOnly), true, h, ms...) // The latest may be hidden.
	added := q.view.slice.selectNew(ms, func(x *series) points { return x.points.since(h.Start).until(h.End) })
	if len(added) > 0 {
		set = storage.NewMergeSeriesSet([]storage.SeriesSet{set, seriesutil.NewList(added, storage.EmptySeriesSet())}, 0, storage.ChainedSeriesMerge)
	}
	return viewSet{set, q.view}
}

type viewSet struct {
	storage.SeriesSet
	view ruleView
}

// Err marks the errors of the storage, so that they do not count as failed evaluations.
func (s viewSet) Err() error {
	if err := s.SeriesSet.Err(); err != nil {
		return promql.ErrStorage{Err: err}
	}
	return nil
}

func (s viewSet) At() storage.Series {
	x := s.view.slice.hide(s.SeriesSet.At())
	if !s.view.rule.stepwise {
		return x
	}
	horizon := s.view.horizon(x.Labels())
	return &storage.SeriesEntry{Lset: x.Labels(), SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator {
		return truncated{x.Iterator(nil), horizon}
	}}
}

// hide returns a series without the samples that a replay must not see.
func (s *Slice) hide(x storage.Series) storage.Series {
	i := slices.IndexFunc(s.hidden, func(d deletion) bool { return d.matches(x.Labels()) })
	if i < 0 {
		return x
	}
	hidden := tombstones.Interval{Mint: s.hidden[i].From, Maxt: s.hidden[i].To}
	// More history can add a series to the time of a trial, which the trial has not seen either.
	added := s.series[x.Labels().Get(model.MetricNameLabel)][string(x.Labels().Bytes(nil))]
	if added != nil {
		for _, p := range added.points.since(hidden.Maxt + 1) {
			if p.t > max(hidden.Maxt, s.Start-1)+added.rule.interval {
				break
			}
			hidden.Maxt = p.t
		}
	}
	return &storage.SeriesEntry{Lset: x.Labels(), SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator {
		return &tsdb.DeletedIterator{Iter: x.Iterator(nil), Intervals: tombstones.Intervals{hidden}}
	}}
}

// truncated ends an iterator after maxt.
type truncated struct {
	chunkenc.Iterator
	maxt int64
}

func (it truncated) Next() chunkenc.ValueType        { return it.limit(it.Iterator.Next()) }
func (it truncated) Seek(t int64) chunkenc.ValueType { return it.limit(it.Iterator.Seek(t)) }

func (it truncated) limit(typ chunkenc.ValueType) chunkenc.ValueType {
	if typ != chunkenc.ValNone && it.AtT() > it.maxt {
		return chunkenc.ValNone
	}
	return typ
}
