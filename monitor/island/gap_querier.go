// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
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
	var local []*fetchedSeries
	var warnings annotations.Annotations
	for _, p := range q.gap.islands {
		series, err := q.gap.read(ctx, q.source.island, p, mint, maxt, matchers)
		for _, s := range series {
			if s.last >= mint { // The cache also has the series of earlier evaluations.
				local = append(local, s)
			}
		}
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
		return storage.ErrSeriesSet(readbudget.AbortIncomplete(ctx, errIslandsDiffer, true))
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
	return seriesutil.WarnSet(fillGap(set, local, sorted), warnings)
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
		return readbudget.AbortIncomplete(ctx, err, true)
	case isRule(ctx) && q.gap.failsRule(err):
		return err
	}
	return nil
}

func isRule(ctx context.Context) bool {
	read := readbudget.FromContext(ctx)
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
func fillGap(replicated storage.SeriesSet, local []*fetchedSeries, sorted bool) storage.SeriesSet {
	if len(local) == 0 {
		return replicated
	}
	all, indexes := make([]storage.Series, len(local)), make(map[uint64]int, len(local))
	for n, s := range local {
		all[n], indexes[s.hash] = s, n
	}
	for replicated.Next() {
		s := replicated.At()
		if n, found := indexes[s.Labels().Hash()]; found {
			all[n] = querier.Overlay(s, all[n])
		} else {
			all = append(all, s)
		}
	}
	if sorted {
		slices.SortFunc(all, func(a, b storage.Series) int { return labels.Compare(a.Labels(), b.Labels()) })
	}
	return seriesutil.NewList(all, replicated)
}
