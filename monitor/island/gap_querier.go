// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tombstones"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/internal/query/admission"
	"github.com/deucaliondb/deucalion/internal/util/serieslist"
	"github.com/deucaliondb/deucalion/monitor/internal/writers"
	own "github.com/deucaliondb/deucalion/storage"
	storageview "github.com/deucaliondb/deucalion/storage/view"
)

var (
	errLabelsUnmerged = errors.New("this result may lack the labels of series that existed only during an outage, until the island merge ends")
	errIslandsDiffer  = errors.New("several islands have different samples of an outage, so some may be missing or doubled until the island merge ends")
)

// gapQuerier fills a gap in the results of Select. Not safe for concurrent use.
type gapQuerier struct {
	storage.Querier // Warns in the results of label queries.
	source          source
	gap             *gap
	mint, maxt      int64
	opened          []io.Closer // The queriers of Select.
}

func (q *gapQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
	mint, maxt := q.mint, q.maxt
	if hints != nil {
		mint, maxt = hints.Start, hints.End
	}
	var local []storage.Series
	var warnings annotations.Annotations
	for _, p := range q.gap.islands {
		series, err := q.gap.read(ctx, q.source.island, p, mint, maxt, matchers)
		local = append(local, series...)
		if err == nil || errors.Is(err, errNoStore) {
			continue
		}
		err = fmt.Errorf("cannot read the samples of an outage from node %s, which may have yet to merge them: %w", p.id, err)
		if failure := q.judge(ctx, p, err); failure != nil {
			return storage.ErrSeriesSet(failure)
		}
		warnings.Add(err)
	}
	local, differ := combine(local)
	if differ && q.source.strict {
		return storage.ErrSeriesSet(admission.AbortIncomplete(ctx, errIslandsDiffer, true))
	}
	if differ {
		warnings.Add(errIslandsDiffer)
	}
	// The islands omit what they have merged, so an earlier querier could lack those samples.
	replicated, err := q.source.replicated.Querier(q.mint, q.maxt)
	if err != nil {
		return storage.ErrSeriesSet(err)
	}
	q.opened = append(q.opened, replicated)
	set := replicated.Select(ctx, sorted, hints, matchers...)
	return warningSeriesSet{fillGap(set, local, sorted), warnings}
}

// judge returns the error of a read that has failed with err, or nil if a warning is enough.
func (q *gapQuerier) judge(ctx context.Context, p unmerged, err error) error {
	if ctx.Err() != nil {
		return err
	}
	if !errors.Is(err, errBehind) && !errors.Is(err, errAbsent) {
		q.source.island.reportFailure(ctx, "Cannot read the samples of an outage from a former island; results lack them until the island merge", err)
	}
	switch {
	case p.optional:
	case q.source.strict:
		return admission.AbortIncomplete(ctx, err, true)
	case isRule(ctx) && q.gap.failsRule(err):
		return err
	}
	return nil
}

func isRule(ctx context.Context) bool {
	read := admission.FromContext(ctx)
	return read != nil && read.IsRule()
}

func (q *gapQuerier) Close() error {
	err := q.Querier.Close()
	for _, opened := range q.opened {
		err = errors.Join(err, opened.Close())
	}
	return err
}

// fillGap adds the series of the former islands to replicated. It matches them by their hashes, as
// PromQL does, because a sorted Select would cost a recovering leader more than the rule itself.
func fillGap(replicated storage.SeriesSet, local []storage.Series, sorted bool) storage.SeriesSet {
	if len(local) == 0 {
		return replicated
	}
	all, indexes := local, make(map[uint64]int, len(local))
	for n, s := range local {
		indexes[s.Labels().Hash()] = n
	}
	for replicated.Next() {
		s := replicated.At()
		if n, found := indexes[s.Labels().Hash()]; found {
			all[n] = storageview.Overlay(s, all[n])
		} else {
			all = append(all, s)
		}
	}
	if sorted {
		slices.SortFunc(all, func(a, b storage.Series) int { return labels.Compare(a.Labels(), b.Labels()) })
	}
	return serieslist.New(all, replicated)
}

// combine returns each series once, and reports whether two islands have different samples of one.
func combine(local []storage.Series) (all []storage.Series, differ bool) {
	indexes := make(map[uint64]int, len(local))
	for _, s := range local {
		n, found := indexes[s.Labels().Hash()]
		switch {
		case !found:
			indexes[s.Labels().Hash()], all = len(all), append(all, s)
		case !sameSamples(all[n], s):
			all[n], differ = storageview.Overlay(all[n], outside(all[n], s)), true
		}
	}
	return all, differ
}

func sameSamples(a, b storage.Series) bool {
	for x, y := a.Iterator(nil), b.Iterator(nil); ; {
		kind := x.Next()
		if kind != y.Next() {
			return false
		}
		if kind == chunkenc.ValNone {
			return true
		}
		if x.AtT() != y.AtT() || !own.SampleAt(x, kind).Same(own.SampleAt(y, kind)) {
			return false
		}
	}
}

// outside returns the samples of s before and after those of first, which is from another island. The
// islands have not compared their samples, so those in between would be duplicates.
func outside(first, s storage.Series) storage.Series {
	covered := tombstones.Interval{Mint: math.MaxInt64}
	for it := first.Iterator(nil); it.Next() != chunkenc.ValNone; {
		covered.Mint, covered.Maxt = min(covered.Mint, it.AtT()-writers.MaxJitter), it.AtT()+writers.MaxJitter
	}
	return &storage.SeriesEntry{Lset: s.Labels(), SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator {
		return &tsdb.DeletedIterator{Iter: s.Iterator(nil), Intervals: tombstones.Intervals{covered}}
	}}
}
