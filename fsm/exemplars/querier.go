// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package exemplars

import (
	"context"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// The estimated memory for a result and its encoding as JSON.
const (
	bytesPerExemplar = 512 // Without its labels.
	labelCopies      = 4
)

// ExemplarQuerier implements storage.ExemplarQueryable.
func (e *Ring) ExemplarQuerier(ctx context.Context) (storage.ExemplarQuerier, error) {
	return exemplarQuerier{e, ctx}, nil
}

type exemplarQuerier struct {
	ring *Ring
	ctx  context.Context
}

// Select returns the exemplars in [start, end] of the series that match any of the selectors,
// sorted by series and then by time. It scans a View, so it does not block the apply goroutine.
//
// It reserves the memory for the response from the read in the querier's context.
func (q exemplarQuerier) Select(start, end int64, selectors ...[]*labels.Matcher) ([]exemplar.QueryResult, error) {
	const noMatch = -1
	v, results, indexes := q.ring.View(), []exemplar.QueryResult{}, map[*exemplarSeries]int{}
	// The result itself is a small part of the estimate, so it is safe to collect it first. The scan
	// only has to stop once the response cannot fit.
	unreserved, available := int64(0), int64(math.MaxInt64)
	read := readbudget.FromContext(q.ctx)
	if read != nil {
		available = read.MaxAvailable()
	}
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
				unreserved += labelCopies * int64(x.series.labels.ByteSize())
			}
			indexes[x.series] = index
		}
		if index == noMatch {
			continue
		}
		results[index].Exemplars = append(results[index].Exemplars, x.exemplar())
		unreserved += bytesPerExemplar + labelCopies*int64(x.labels.ByteSize())
		if unreserved > available { // This fails, unless memory has been freed meanwhile.
			if err := readbudget.Reserve(q.ctx, unreserved); err != nil {
				return nil, err
			}
			unreserved, available = 0, read.MaxAvailable()
		}
	}
	if err := readbudget.Reserve(q.ctx, unreserved); err != nil {
		return nil, err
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
