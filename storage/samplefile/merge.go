// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package samplefile

import (
	"errors"
	"fmt"
	"slices"
	"unsafe"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
)

// bufferedPart is a part of a series in a Sorter's buffer. Only a merger can read its samples.
type bufferedPart struct {
	promstorage.SampleIterable
	labels labels.Labels
	floats []float
	others []storage.Sample
}

func (p bufferedPart) Labels() labels.Labels { return p.labels }

// parts are the parts of one series, in the order of the input. Only a merger can read their samples.
type parts struct {
	promstorage.Series // The first part.
	rest               []promstorage.Series
}

func concatenate(first, second promstorage.Series) promstorage.Series {
	all, ok := first.(*parts)
	if !ok {
		all = &parts{Series: first}
	}
	all.rest = append(all.rest, second)
	return all
}

const (
	sampleBytes = int(unsafe.Sizeof(storage.Sample{}))
	// maxSeriesBytes limits the samples of one series in one block, which are all in memory at once.
	maxSeriesBytes = 64 << 20
)

var errSeriesTooLarge = errors.New("a series has too many samples for one block")

// merger sorts the samples of one series at a time, and keeps the first one at each timestamp.
type merger struct {
	// canSplit makes a series of more than maxSeriesBytes fail with errSeriesTooLarge.
	canSplit bool

	samples []storage.Sample
	bytes   int // Of samples.
	source  chunkenc.Iterator

	conflicts     int
	firstConflict string
}

func (m *merger) conflictError() error {
	if m.conflicts == 0 {
		return nil
	}
	return fmt.Errorf("%d samples conflict with an earlier value at the same time, such as %s", m.conflicts, m.firstConflict)
}

// merge returns an iterator that is valid until the next call.
func (m *merger) merge(s promstorage.Series) chunkenc.Iterator {
	clear(m.samples) // Lets go of the histograms.
	m.samples, m.bytes = m.samples[:0], 0
	if err := m.gather(s); err != nil {
		return &sampleIterator{err: err}
	}
	sortByTime(m.samples, sampleTime)
	kept := m.samples[:0]
	for _, x := range m.samples {
		last := len(kept) - 1
		switch {
		case last < 0 || kept[last].T != x.T:
			kept = append(kept, x)
		case !kept[last].Same(x):
			if m.conflicts == 0 {
				m.firstConflict = fmt.Sprintf("%.500s at %s", s.Labels().String(), timeutil.FormatMillis(x.T))
			}
			m.conflicts++
		}
	}
	return &sampleIterator{rest: kept}
}

func (m *merger) gather(s promstorage.Series) (err error) {
	switch s := s.(type) {
	case *parts:
		err = m.gather(s.Series)
		for i := 0; i < len(s.rest) && err == nil; i++ {
			err = m.gather(s.rest[i])
		}
		return err
	case bufferedPart:
		if err := m.reserve(len(s.floats), 0); err != nil {
			return err
		}
		for _, f := range s.floats {
			m.samples = append(m.samples, storage.Sample{T: f.t, V: f.v})
		}
		for i := 0; i < len(s.others) && err == nil; i++ {
			err = m.add(s.others[i])
		}
		return err
	}
	m.source = s.Iterator(m.source)
	for typ := m.source.Next(); typ != chunkenc.ValNone; typ = m.source.Next() {
		if err := m.add(storage.SampleAt(m.source, typ)); err != nil {
			return err
		}
	}
	return m.source.Err()
}

func (m *merger) add(x storage.Sample) error {
	if err := m.reserve(1, histogramBytes(x)); err != nil {
		return err
	}
	m.samples = append(m.samples, x)
	return nil
}

// reserve makes room for n more samples, whose histograms have the given size.
func (m *merger) reserve(n, histogramBytes int) error {
	m.bytes += n*sampleBytes + histogramBytes
	if m.bytes > maxSeriesBytes && m.canSplit {
		return errSeriesTooLarge
	}
	m.samples = slices.Grow(m.samples, n)
	return nil
}

// mergedSet merges the parts of a series when its samples are read.
type mergedSet struct {
	promstorage.SeriesSet
	merger *merger
}

func (s mergedSet) At() promstorage.Series {
	series := s.SeriesSet.At()
	merge := func(chunkenc.Iterator) chunkenc.Iterator { return s.merger.merge(series) }
	return &promstorage.SeriesEntry{Lset: series.Labels(), SampleIteratorFn: merge}
}

// sampleIterator iterates over sorted samples.
type sampleIterator struct {
	at   *storage.Sample // Nil before the first sample.
	rest []storage.Sample
	typ  chunkenc.ValueType
	err  error
}

func (it *sampleIterator) Next() chunkenc.ValueType {
	if len(it.rest) == 0 {
		it.typ = chunkenc.ValNone
		return it.typ
	}
	it.at, it.rest = &it.rest[0], it.rest[1:]
	switch {
	case it.at.H != nil:
		it.typ = chunkenc.ValHistogram
	case it.at.FH != nil:
		it.typ = chunkenc.ValFloatHistogram
	default:
		it.typ = chunkenc.ValFloat
	}
	return it.typ
}

func (it *sampleIterator) Seek(t int64) chunkenc.ValueType {
	for it.at == nil || it.at.T < t {
		if it.Next() == chunkenc.ValNone {
			break
		}
	}
	return it.typ
}

func (it *sampleIterator) At() (int64, float64) { return it.at.T, it.at.V }
func (it *sampleIterator) AtT() int64           { return it.at.T }
func (it *sampleIterator) AtST() int64          { return it.at.ST }
func (it *sampleIterator) Err() error           { return it.err }

func (it *sampleIterator) AtHistogram(*histogram.Histogram) (int64, *histogram.Histogram) {
	return it.at.T, it.at.H
}

func (it *sampleIterator) AtFloatHistogram(*histogram.FloatHistogram) (int64, *histogram.FloatHistogram) {
	if it.at.H != nil {
		return it.at.T, it.at.H.ToFloat(nil)
	}
	return it.at.T, it.at.FH
}
