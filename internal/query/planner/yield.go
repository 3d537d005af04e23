// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package planner

import (
	"context"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/internal/query/fastpath"
	"github.com/deucaliondb/deucalion/internal/query/scheduler"
	"github.com/deucaliondb/deucalion/internal/query/stream"
)

// yielder lets a query take turns with the others.
type yielder struct {
	ctx  context.Context
	task *scheduler.Task
}

// yield returns an error if the query has timed out or was canceled.
func (y *yielder) yield() error {
	y.task.Yield(y.ctx)
	return stream.ContextError(y.ctx)
}

// engineSet returns the series of s for an engine. They may omit the samples before from.
func (y *yielder) engineSet(s *selection, from int64) storage.SeriesSet {
	return &yieldingSet{yielder: y, selection: s, from: from}
}

// yieldingSet has series that yield before they are read, because the engine has no hook for that.
type yieldingSet struct {
	yielder   *yielder
	selection *selection
	from      int64
	series    []yieldingSeries // those that Next has visited
}

// Next implements storage.SeriesSet.
func (s *yieldingSet) Next() bool {
	n, all := len(s.series), s.selection.series
	if n == len(all) {
		return false
	}
	s.series = append(slices.Grow(s.series, len(all)-n), yieldingSeries{s, n})
	return true
}

// At implements storage.SeriesSet.
func (s *yieldingSet) At() storage.Series { return &s.series[len(s.series)-1] }

// Err implements storage.SeriesSet.
func (s *yieldingSet) Err() error { return s.selection.set.Err() }

// Warnings implements storage.SeriesSet.
func (s *yieldingSet) Warnings() annotations.Annotations { return s.selection.set.Warnings() }

type yieldingSeries struct {
	set   *yieldingSet
	index int
}

// Labels implements storage.Series.
func (s *yieldingSeries) Labels() labels.Labels { return s.set.selection.series[s.index].Labels() }

// Iterator implements storage.Series.
func (s *yieldingSeries) Iterator(it chunkenc.Iterator) chunkenc.Iterator {
	s.set.yielder.task.Yield(s.set.yielder.ctx)
	series := s.set.selection.series[s.index]
	if x, ok := series.(fastpath.SharedSeries); ok && s.set.from != math.MinInt64 {
		series = x.From(s.set.from)
	}
	return series.Iterator(it)
}
