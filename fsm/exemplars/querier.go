// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package exemplars

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
)

// ExemplarQuerier implements storage.ExemplarQueryable.
func (e *Ring) ExemplarQuerier(ctx context.Context) (storage.ExemplarQuerier, error) {
	return querier{e, ctx}, nil
}

type querier struct {
	ring *Ring
	ctx  context.Context
}

// Select returns the exemplars in [start, end] of the series that match any of the selectors,
// sorted by series and then by time. It scans a View, so it does not block the apply goroutine.
func (q querier) Select(start, end int64, selectors ...[]*labels.Matcher) ([]exemplar.QueryResult, error) {
	const noMatch = -1
	v, results, indexes := q.ring.View(), []exemplar.QueryResult{}, map[*series]int{}
	for i := range v.len {
		x := v.at(i)
		if x.ts < start || x.ts > end {
			continue
		}
		index, seen := indexes[x.series]
		if !seen {
			if err := q.ctx.Err(); err != nil { // Matching a series can be slow.
				return nil, err
			}
			if index = noMatch; matchesAny(x.series.labels, selectors) {
				index = len(results)
				results = append(results, exemplar.QueryResult{SeriesLabels: x.series.labels})
			}
			indexes[x.series] = index
		}
		if index != noMatch {
			results[index].Exemplars = append(results[index].Exemplars, x.exemplar())
		}
	}
	for _, r := range results {
		slices.SortFunc(r.Exemplars, compare)
	}
	slices.SortStableFunc(results, func(a, b exemplar.QueryResult) int { return labels.Compare(a.SeriesLabels, b.SeriesLabels) })
	return results, nil
}

func matchesAny(ls labels.Labels, selectors [][]*labels.Matcher) bool {
	return slices.ContainsFunc(selectors, func(matchers []*labels.Matcher) bool {
		return !slices.ContainsFunc(matchers, func(m *labels.Matcher) bool { return !m.Matches(ls.Get(m.Name)) })
	})
}
