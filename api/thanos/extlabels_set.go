// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package thanos

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/query/eval"
	"github.com/deucaliondb/deucalion/storage/blockdedup"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

const (
	// seriesBytes is the memory of a series in seriesSet.rest, including spare capacity.
	seriesBytes = 96
	// seriesPerCheck is how many series are loaded between two yields to other queries.
	seriesPerCheck = 64
)

// viewSeries is a stored series with the labels of the view. It keeps the stored series' iterator.
type viewSeries struct {
	storage.Series
	labels labels.Labels
}

// Labels implements storage.Series.
func (s *viewSeries) Labels() labels.Labels { return s.labels }

type sharedSeries struct{ *viewSeries }

var _ seriesutil.SharedSeries = sharedSeries{}

// Shared implements seriesutil.SharedSeries.
func (sharedSeries) Shared() {}

// seriesSet loads all series in the first call of Next, because changing their labels can change
// their order and make any two of them equal.
type seriesSet struct {
	stored     storage.SeriesSet
	view       *externalView
	ctx        context.Context
	mint, maxt int64

	loaded  bool
	rest    []viewSeries
	current storage.Series
	warning error
	err     error
}

// load returns the sorted series. It reserves their new labels and the memory that they hide from
// the planner, which accounts for the rest.
func (s *seriesSet) load() (all []viewSeries, _ error) {
	meter, task := readbudget.FromContext(s.ctx).NewMeter(s.ctx), cpu.TaskFromContext(s.ctx)
	memory, b := seriesutil.ArenaFromContext(s.ctx), labels.NewBuilder(labels.EmptyLabels())
	for s.stored.Next() {
		stored := s.stored.At()
		ls := s.view.relabel(stored.Labels(), b)
		all = seriesutil.Append(memory, all, viewSeries{stored, ls})

		bytes := seriesBytes + int64(ls.ByteSize())
		if sized, ok := stored.(seriesutil.Sized); ok {
			bytes += int64(sized.ExtraBytes())
		}
		if err := meter.Charge(bytes); err != nil {
			return nil, err
		}
		if len(all)%seriesPerCheck == 0 {
			task.Yield(s.ctx)
			if err := eval.ContextError(s.ctx); err != nil {
				return nil, err
			}
		}
	}
	slices.SortFunc(all, func(a, b viewSeries) int {
		if order := labels.Compare(a.labels, b.labels); order != 0 {
			return order
		}
		return labels.Compare(a.Series.Labels(), b.Series.Labels())
	})
	return all, s.stored.Err()
}

// Next implements storage.SeriesSet.
func (s *seriesSet) Next() bool {
	if !s.loaded {
		s.loaded = true
		s.rest, s.err = s.load()
	}
	if s.err != nil || len(s.rest) == 0 {
		return false
	}
	first, n := &s.rest[0], 1
	for n < len(s.rest) && labels.Equal(first.labels, s.rest[n].labels) {
		n++
	}
	switch _, isShared := first.Series.(seriesutil.SharedSeries); {
	case n > 1:
		s.current = s.merge(s.rest[:n])
	case isShared:
		s.current = sharedSeries{first}
	default:
		s.current = first
	}
	s.rest = s.rest[n:]
	return true
}

// merge returns one series for several with equal labels. Replicas take turns, because their
// interleaved samples would double counts and look like counter resets.
func (s *seriesSet) merge(equal []viewSeries) storage.Series {
	s.view.merged.Store(true)
	first := equal[0].Series.Labels()
	copies, areReplicas := make([]storage.Series, len(equal)), false
	for i := range equal {
		copies[i] = &equal[i]
		own := equal[i].Series.Labels()
		areReplicas = areReplicas || slices.ContainsFunc(s.view.replica, own.Has)
		for _, l := range s.view.added {
			if s.warning == nil && cmp.Or(own.Get(l.Name), l.Value) != cmp.Or(first.Get(l.Name), l.Value) {
				s.warning = fmt.Errorf("series %s and %s were merged, because the external label %q overrides their own: rename either label", first, own, l.Name)
			}
		}
	}
	if areReplicas {
		return blockdedup.Elect(s.ctx, copies, s.mint, s.maxt)
	}
	return storage.ChainedSeriesMerge(copies...)
}

// At implements storage.SeriesSet.
func (s *seriesSet) At() storage.Series { return s.current }

// Err implements storage.SeriesSet.
func (s *seriesSet) Err() error { return s.err }

// Warnings implements storage.SeriesSet.
func (s *seriesSet) Warnings() (all annotations.Annotations) {
	if s.warning != nil {
		all.Add(s.warning)
	}
	return all.Merge(s.stored.Warnings())
}
