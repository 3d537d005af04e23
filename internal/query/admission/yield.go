// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

import (
	"context"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/query/scheduler"
	"github.com/deucaliondb/deucalion/internal/util/shared"
)

// yielder makes a query yield to the scheduler before it reads a series. Prometheus's engine has no
// hook for that, so the series do it.
type yielder struct {
	ctx  context.Context
	task *scheduler.Task
}

func (y *yielder) yield() { y.task.Yield(y.ctx) }

// wrapAll replaces each series with one that yields. It is a shared.Series if the original is one.
func (y *yielder) wrapAll(series []storage.Series) {
	wrappers := make([]yieldingSharedSeries, len(series))
	for i, s := range series {
		wrappers[i].yieldingSeries = yieldingSeries{s, y}
		if _, ok := s.(shared.Series); ok {
			series[i] = &wrappers[i]
		} else {
			series[i] = &wrappers[i].yieldingSeries
		}
	}
}

type yieldingSeries struct {
	storage.Series
	yielder *yielder
}

// Iterator implements storage.Series.
func (s *yieldingSeries) Iterator(it chunkenc.Iterator) chunkenc.Iterator {
	s.yielder.yield()
	return s.Series.Iterator(it)
}

type yieldingSharedSeries struct{ yieldingSeries }

// From implements shared.Series.
func (s *yieldingSharedSeries) From(t int64) storage.Series {
	return &yieldingSeries{s.Series.(shared.Series).From(t), s.yielder}
}
