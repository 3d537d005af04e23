// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hold

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/query/selectopts"
	"github.com/deucaliondb/deucalion/internal/util/serieslist"
)

// view says how a query sees the series that are behind, and all others.
type view struct {
	hideBehind bool // If false, they are frozen.
	onlyInfo   bool // Hides those that are behind, unless their value is 1, as that of info metrics.
	others     visibility
	// rewind is how much earlier than the rule the query runs. The frozen series move with it, so
	// only the clock differs.
	rewind int64
}

type visibility int

const (
	current visibility = iota
	hidden
	beforeOutage
)

// The views in which a rule is evaluated.
var (
	bestEstimate  = view{others: current}
	withoutBehind = view{others: current, hideBehind: true}
	withInfo      = view{others: current, onlyInfo: true}
	onlyBehind    = view{others: hidden}
	nothingNew    = view{others: beforeOutage}
)

// inputs holds what the queries of one rule evaluation have found out about their selectors. It makes
// all of them agree on the series that are behind, although backlogs keep arriving.
type inputs struct {
	hold *Hold
	Request
	behind      map[selection]frozen
	readsOthers bool // Whether a selector has other series, or none that is behind.
}

type selection struct {
	selector   string
	start, end int64
}

// readsBehind reports whether a selector has matched a series that is behind.
func (in *inputs) readsBehind(selector labels.Selector) bool {
	text := fmt.Sprint(selector)
	for key, series := range in.behind {
		if key.selector == text && len(series) > 0 {
			return true
		}
	}
	return false
}

func (in *inputs) source(v view) storage.Queryable {
	return storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
		q, err := in.Source.Querier(mint, maxt)
		if err != nil {
			return nil, err
		}
		return &querier{Querier: q, in: in, view: v}, nil
	})
}

// querier shows a view to PromQL. Not safe for concurrent use.
type querier struct {
	storage.Querier
	in *inputs
	view
	opened []storage.Querier // Those for earlier times.
}

// Select implements storage.Querier.
func (q *querier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	in := q.in
	key := selection{fmt.Sprint(labels.Selector(ms)), hints.Start + q.rewind, hints.End + q.rewind}
	behind, decided := in.behind[key]
	var known map[uint64]pushedSeries
	if !decided {
		var err error
		if behind, known, err = in.hold.behind(ctx, in.Gap, in.Slot.UnixMilli(), hints, ms); err != nil {
			return storage.ErrSeriesSet(fmt.Errorf("find the pushed series: %w", err))
		}
		in.behind[key] = behind
		in.readsOthers = in.readsOthers || len(behind) == 0
	}
	if len(behind) == 0 && q.others == current {
		return q.Querier.Select(ctx, sorted, hints, ms...)
	}
	var all []storage.Series
	others := q.selectOthers(ctx, hints, ms)
	for others.Next() {
		s := others.At()
		hash := s.Labels().Hash()
		if _, isKnown := known[hash]; !decided && !isKnown {
			q.checkNewSeries(behind, s.Labels(), hints.End)
		}
		if _, isBehind := behind[hash]; !isBehind {
			all = append(all, s)
		}
	}
	in.readsOthers = in.readsOthers || len(all) > 0
	if q.others == beforeOutage {
		for i, s := range all {
			all[i] = shifted(s, in.sinceOutage())
		}
	}
	if len(behind) > 0 && !q.hideBehind {
		series, err := q.selectFrozen(ctx, behind, hints, ms)
		if err != nil {
			return storage.ErrSeriesSet(err)
		}
		all = append(all, series...)
	}
	if sorted {
		slices.SortFunc(all, func(a, b storage.Series) int { return labels.Compare(a.Labels(), b.Labels()) })
	}
	return serieslist.New(all, others)
}

// checkNewSeries adds a series to behind if it has begun during the outage, and its backlog is arriving.
func (q *querier) checkNewSeries(behind frozen, ls labels.Labels, end int64) {
	gap := q.in.Gap
	if gap.Ongoing() {
		return
	}
	newest, pushed := q.in.hold.state.NewestSample(ls)
	if pushed && newest > gap.From.UnixMilli() && isBehind(gap, newest, defaultInterval, end) {
		behind[ls.Hash()] = newest
	}
}

func (q *querier) selectOthers(ctx context.Context, hints *storage.SelectHints, ms []*labels.Matcher) storage.SeriesSet {
	switch q.others {
	case hidden:
		return storage.EmptySeriesSet()
	case beforeOutage:
		return q.selectRange(ctx, hints, hints.Start-q.in.sinceOutage(), hints.End-q.in.sinceOutage(), ms)
	default:
		return q.Querier.Select(ctx, false, hints, ms...)
	}
}

// selectFrozen returns the series of behind, each moved to the end of the selector's range.
func (q *querier) selectFrozen(ctx context.Context, behind frozen, hints *storage.SelectHints, ms []*labels.Matcher) ([]storage.Series, error) {
	oldest, newest := int64(math.MaxInt64), int64(math.MinInt64)
	for _, at := range behind {
		oldest, newest = min(oldest, at), max(newest, at)
	}
	var out []storage.Series
	set := q.selectRange(ctx, hints, oldest-(hints.End-hints.Start), newest, ms)
	for set.Next() {
		s := set.At()
		at, isBehind := behind[s.Labels().Hash()]
		if isBehind && (!q.onlyInfo || isAlwaysOne(s)) {
			out = append(out, shifted(s, hints.End-at))
		}
	}
	return out, set.Err()
}

// selectRange is Select for a range outside that of the querier.
func (q *querier) selectRange(ctx context.Context, hints *storage.SelectHints, start, end int64, ms []*labels.Matcher) storage.SeriesSet {
	other, err := q.in.Source.Querier(start, end)
	if err != nil {
		return storage.ErrSeriesSet(err)
	}
	q.opened = append(q.opened, other)
	moved := *hints
	moved.Start, moved.End = start, end
	return other.Select(selectopts.WithoutLatestOnly(ctx), false, &moved, ms...)
}

// Close implements storage.Querier.
func (q *querier) Close() error {
	err := q.Querier.Close()
	for _, other := range q.opened {
		err = errors.Join(err, other.Close())
	}
	return err
}
