// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

// This file merges local storage with best-effort sources. It replaces Prometheus's secondary
// queriers, which panic if Select follows a Next, as it does for the function info
// (prometheus/prometheus#20695), and which select on goroutines where a panic crashes the process.
// See TestFanoutSelectsAfterNext and TestFanoutPassesPanicsToItsCaller.

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/internal/panics"
)

// Fanout is like MergeQueriers, but selects concurrently, and the errors of all queriers except the
// first become warnings. An error after the first series of a set still fails the read. The result
// is not safe for concurrent use.
func Fanout(combine CombineRanked, queriers ...storage.Querier) storage.Querier {
	if len(queriers) == 1 {
		return queriers[0]
	}
	all := []storage.Querier{queriers[0]}
	for _, q := range queriers[1:] {
		all = append(all, &bestEffortQuerier{Querier: q})
	}
	return fanoutQuerier{storage.NewMergeQuerier(all, nil, combine.merge), rankQueriers(all), combine}
}

type fanoutQuerier struct {
	storage.LabelQuerier
	ranked  []storage.Querier
	combine CombineRanked
}

func (q fanoutQuerier) Select(ctx context.Context, _ bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	sets := make([]storage.SeriesSet, len(q.ranked))
	var selecting panics.Group
	for i, source := range q.ranked {
		own := slices.Clone(ms) // A querier may modify the slice.
		selecting.Go(func() { sets[i] = source.Select(ctx, true, hints, own...) })
	}
	selecting.Wait()
	var limit int
	if hints != nil {
		limit = hints.Limit
	}
	return &lazySet{open: func() storage.SeriesSet {
		return mappedSet[storage.Series]{storage.NewMergeSeriesSet(sets, limit, q.combine.merge), unranked}
	}}
}

// lazySet opens a set on first use, because a merge reads the first series of each input at once.
type lazySet struct {
	open func() storage.SeriesSet
	set  storage.SeriesSet
}

func (s *lazySet) opened() storage.SeriesSet {
	if s.set == nil {
		s.set = s.open()
	}
	return s.set
}

func (s *lazySet) Next() bool         { return s.opened().Next() }
func (s *lazySet) At() storage.Series { return s.set.At() }
func (s *lazySet) Err() error         { return s.opened().Err() }

// Warnings opens the set too, because Prometheus's /series takes the warnings before the series.
func (s *lazySet) Warnings() annotations.Annotations { return s.opened().Warnings() }

// bestEffortQuerier turns errors into warnings. The sets that are selected before any is read
// succeed or fail together, so that "a unless b" does not see a without b. After a failure, later
// sets are empty too.
type bestEffortQuerier struct {
	storage.Querier
	unread  []*bestEffortSet
	failure error
}

func (q *bestEffortQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	s := &bestEffortSet{SeriesSet: storage.EmptySeriesSet()}
	if q.failure == nil {
		s.SeriesSet = q.Querier.Select(ctx, sorted, hints, ms...)
	}
	q.unread = append(q.unread, s)
	return &lazySet{open: func() storage.SeriesSet {
		q.readFirstSeries()
		switch {
		case q.failure == nil:
			return s
		case ctx.Err() != nil: // The read has been aborted, so the source is not to blame.
			return storage.ErrSeriesSet(context.Cause(ctx))
		}
		warnings := s.Warnings()
		return WarnSet(storage.EmptySeriesSet(), warnings.Add(q.failure))
	}}
}

// readFirstSeries advances the unread sets, until one fails.
func (q *bestEffortQuerier) readFirstSeries() {
	for _, s := range q.unread {
		if q.failure != nil {
			break
		}
		s.isAhead = true
		s.hasFirst = s.SeriesSet.Next()
		q.failure = s.Err()
	}
	q.unread = nil
}

func (q *bestEffortQuerier) LabelValues(
	ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher,
) ([]string, annotations.Annotations, error) {
	return errorAsWarning(q.Querier.LabelValues(ctx, name, hints, ms...))
}

func (q *bestEffortQuerier) LabelNames(
	ctx context.Context, hints *storage.LabelHints, ms ...*labels.Matcher,
) ([]string, annotations.Annotations, error) {
	return errorAsWarning(q.Querier.LabelNames(ctx, hints, ms...))
}

func errorAsWarning(found []string, warnings annotations.Annotations, err error) ([]string, annotations.Annotations, error) {
	if err != nil {
		return nil, warnings.Add(err), nil
	}
	return found, warnings, nil
}

// bestEffortSet is a set whose first call of Next may have been made in advance.
type bestEffortSet struct {
	storage.SeriesSet
	isAhead, hasFirst bool
}

func (s *bestEffortSet) Next() bool {
	if s.isAhead {
		s.isAhead = false
		return s.hasFirst
	}
	return s.SeriesSet.Next()
}
