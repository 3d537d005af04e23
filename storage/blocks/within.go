// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"context"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/tombstones"
)

// This file reads part of the time range of a block that may have tombstones. TSDB trims a series by
// adding an interval that ends at math.MaxInt64, and Intervals.Add panics if that overlaps any but
// the first tombstone. So the readers here are opened for the whole block, and hide the samples
// outside the range with finite tombstones. TestWithin shows when the workaround can be removed.

// within is a block without its samples outside the closed range [mint, maxt].
type within struct {
	tsdb.BlockReader
	mint, maxt int64
}

// Tombstones implements tsdb.BlockReader.
func (w within) Tombstones() (tombstones.Reader, error) {
	r, err := w.BlockReader.Tombstones()
	t := trimmingTombstones{Reader: r}
	if m := w.Meta(); w.mint > m.MinTime {
		t.outside = append(t.outside, tombstones.Interval{Mint: math.MinInt64, Maxt: w.mint - 1})
	}
	if m := w.Meta(); w.maxt < m.MaxTime {
		t.outside = append(t.outside, tombstones.Interval{Mint: w.maxt + 1, Maxt: math.MaxInt64 - 1})
	}
	return t, err
}

type trimmingTombstones struct {
	tombstones.Reader
	outside tombstones.Intervals
}

// Get implements tombstones.Reader.
func (t trimmingTombstones) Get(ref storage.SeriesRef) (tombstones.Intervals, error) {
	all, err := t.Reader.Get(ref)
	all = slices.Clone(all) // Add modifies the slice in place.
	for _, x := range t.outside {
		all = all.Add(x)
	}
	return all, err
}

// NewQuerier is like tsdb.NewBlockQuerier, but is safe for series with several tombstones. Its Select
// ignores the hints.
func NewQuerier(b tsdb.BlockReader, mint, maxt int64) (storage.Querier, error) {
	q, err := tsdb.NewBlockQuerier(within{b, mint, maxt}, math.MinInt64, math.MaxInt64)
	if err != nil {
		return nil, err
	}
	return withoutHints{q}, nil
}

type withoutHints struct{ storage.Querier }

func (q withoutHints) Select(ctx context.Context, sorted bool, _ *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	return q.Querier.Select(ctx, sorted, nil, ms...)
}
