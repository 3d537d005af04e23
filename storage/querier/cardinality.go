// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

// The code in cardinality*.go counts the series of a time range by metric and label, and estimates
// their churn and their size on disk. It reads each matching series once. Its memory grows with the
// distinct label pairs, and is reserved from the budget of queries.
//
// A series can also count as new if it has no sample in the 15 minutes before the range. The
// estimated size counts samples in memory as if they were flushed, and omits the Raft log.

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// CardinalitySeries describes the part of a series that is in a time range.
type CardinalitySeries struct {
	Labels labels.Labels
	// First is the earliest time in the querier's range that a chunk of the series covers.
	First  int64
	Chunks int
	// ChunkBytes and IndexEntries count a chunk or block that is partly in the range in proportion.
	ChunkBytes, IndexEntries float64
}

// CardinalityScanner is a querier that can report the sizes of its series.
type CardinalityScanner interface {
	// ScanSizes visits each matching series that has a sample from mint on, in label order. The
	// argument of visit and its labels are valid only during the call.
	ScanSizes(ctx context.Context, mint int64, ms []*labels.Matcher, visit func(*CardinalitySeries) error) error
}

// CardinalityRequest selects the series to count. Times are in milliseconds.
type CardinalityRequest struct {
	// A series counts if it matches any of the Selectors, or if there are none.
	Selectors  [][]*labels.Matcher
	Start, End int64 // Inclusive.
	// Cutoff is the time before which samples have been removed from the storage.
	Cutoff int64
	// FocusLabel, if not empty, is a label by whose values the series are grouped.
	FocusLabel string
	Limit      int // The maximum length of each list. Must be positive.
	SortBy     Order
}

const (
	// lookback is how far before the range a sample proves that its series is not new. A longer time
	// would add whole blocks to the scan.
	lookback = int64(15 * time.Minute / time.Millisecond)
	// reserveStep is the amount of memory that is reserved at a time.
	reserveStep = 64 << 10
)

// CountSeries returns the statistics of the selected series. The queriers of source must implement
// CardinalityScanner.
func CountSeries(ctx context.Context, source storage.Queryable, r CardinalityRequest) (*CardinalityStatus, error) {
	q, err := source.Querier(r.Start-lookback, r.End)
	if err != nil {
		return nil, err
	}
	defer q.Close()
	scanner, ok := q.(CardinalityScanner)
	if !ok {
		return nil, fmt.Errorf("%T cannot report the sizes of series", q)
	}
	if len(r.Selectors) == 0 || slices.ContainsFunc(r.Selectors, func(ms []*labels.Matcher) bool { return len(ms) == 0 }) {
		r.Selectors = [][]*labels.Matcher{{labels.MustNewMatcher(labels.MatchEqual, "", "")}}
	}
	// At the cutoff, every series would look new.
	t := newTally(r.FocusLabel, max(r.Start, r.Cutoff+lookback))
	reserved := 0
	for i, selector := range r.Selectors {
		err := scanner.ScanSizes(ctx, r.Start, selector, func(s *CardinalitySeries) error {
			if !matchesAny(r.Selectors[:i], s.Labels) {
				t.add(s)
			}
			if t.memory <= reserved {
				return nil
			}
			more := t.memory - reserved + reserveStep
			reserved += more
			return readbudget.Reserve(ctx, int64(more))
		})
		if err != nil {
			return nil, err
		}
	}
	t.addPairBytes()
	status := t.status(r)
	return status, readbudget.Reserve(ctx, status.responseBytes())
}

func matchesAny(selectors [][]*labels.Matcher, ls labels.Labels) bool {
	return slices.ContainsFunc(selectors, func(ms []*labels.Matcher) bool { return labels.Selector(ms).Matches(ls) })
}
