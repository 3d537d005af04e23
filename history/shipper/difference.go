// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"errors"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// difference selects the samples of all, except those at which known has a sample of the same
// series. Values are not compared, because the first write wins. known must return exact results.
// The counter reset hints of all are not adjusted, so the result is only fit for writing a block.
func difference(all, known storage.Queryable) storage.Queryable {
	return storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
		a, err := all.Querier(mint, maxt)
		if err != nil {
			return nil, err
		}
		k, err := known.Querier(mint, maxt)
		if err != nil {
			return nil, errors.Join(err, a.Close())
		}
		return differenceQuerier{a, k}, nil
	})
}

type differenceQuerier struct {
	storage.Querier
	known storage.Querier
}

func (q differenceQuerier) Close() error { return errors.Join(q.Querier.Close(), q.known.Close()) }

func (q differenceQuerier) Select(ctx context.Context, _ bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	known := q.known.Select(ctx, true, h, ms...)
	return querier.NonEmpty(&differenceSet{q.Querier.Select(ctx, true, h, ms...), known, known.Next(), progress.From(ctx)}, 0)
}

type differenceSet struct {
	storage.SeriesSet
	known    storage.SeriesSet
	hasKnown bool // Whether known is positioned at a series.
	// tracker sees the series that known has completely, which never reach the writer.
	tracker *progress.Tracker
}

func (s *differenceSet) Err() error { return errors.Join(s.SeriesSet.Err(), s.known.Err()) }

func (s *differenceSet) Next() bool {
	if !s.SeriesSet.Next() {
		return false
	}
	s.tracker.Tick()
	for s.hasKnown && labels.Compare(s.known.At().Labels(), s.SeriesSet.At().Labels()) < 0 {
		s.hasKnown = s.known.Next()
	}
	return s.known.Err() == nil
}

func (s *differenceSet) At() storage.Series {
	all := s.SeriesSet.At()
	if !s.hasKnown || !labels.Equal(all.Labels(), s.known.At().Labels()) {
		return all
	}
	known := s.known.At()
	return &storage.SeriesEntry{Lset: all.Labels(), SampleIteratorFn: func(reuse chunkenc.Iterator) chunkenc.Iterator {
		it, ok := reuse.(*differenceIterator)
		if !ok {
			it = &differenceIterator{}
		}
		*it = differenceIterator{all.Iterator(it.Iterator), known.Iterator(it.known), true}
		return it
	}}
}

type differenceIterator struct {
	chunkenc.Iterator
	known    chunkenc.Iterator
	hasKnown bool // False once known is exhausted.
}

func (it *differenceIterator) Next() chunkenc.ValueType { return it.skipKnown(it.Iterator.Next()) }

func (it *differenceIterator) Seek(t int64) chunkenc.ValueType {
	return it.skipKnown(it.Iterator.Seek(t))
}

func (it *differenceIterator) Err() error { return errors.Join(it.Iterator.Err(), it.known.Err()) }

func (it *differenceIterator) skipKnown(vt chunkenc.ValueType) chunkenc.ValueType {
	for ; vt != chunkenc.ValNone; vt = it.Iterator.Next() {
		it.hasKnown = it.hasKnown && it.known.Seek(it.AtT()) != chunkenc.ValNone
		if !it.hasKnown || it.known.AtT() != it.AtT() {
			break
		}
	}
	return vt
}
