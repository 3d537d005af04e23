// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package stream

import (
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// columnSeries presents a column to the engine. It has a sample at every step. The absent ones are
// stale markers, so the lookback does not fill them.
type columnSeries struct {
	labels labels.Labels
	run    *Run
	eval   evaluator
	index  int
}

func (r *Run) seriesOf(n *node) []storage.Series {
	eval, all, out := n.start(r), make([]columnSeries, len(n.labels)), make([]storage.Series, len(n.labels))
	for i, ls := range n.labels {
		all[i] = columnSeries{ls, r, eval, i}
		out[i] = &all[i]
	}
	return out
}

// Labels implements storage.Series.
func (s *columnSeries) Labels() labels.Labels { return s.labels }

// Iterator implements storage.Series. It evaluates the column.
func (s *columnSeries) Iterator(reuse chunkenc.Iterator) chunkenc.Iterator {
	it, ok := reuse.(*columnIterator)
	if !ok {
		it = &columnIterator{Iterator: chunkenc.NewNopIterator(), run: s.run, column: s.run.newColumn()}
	}
	it.at = -1
	s.eval(s.index, it.column)
	// The engine counts these points as samples that it has read.
	points := int64(countPoints(it.column))
	s.run.TotalSamples, s.run.SamplesRead = s.run.TotalSamples-points, s.run.SamplesRead-points
	return it
}

type columnIterator struct {
	chunkenc.Iterator // Supplies the methods for histograms and start timestamps.
	run               *Run
	column            []float64
	at                int
}

func (it *columnIterator) current() chunkenc.ValueType {
	if it.at >= len(it.column) || it.run.err != nil {
		return chunkenc.ValNone
	}
	return chunkenc.ValFloat
}

// Next implements chunkenc.Iterator.
func (it *columnIterator) Next() chunkenc.ValueType {
	it.at++
	return it.current()
}

// Seek implements chunkenc.Iterator.
func (it *columnIterator) Seek(t int64) chunkenc.ValueType {
	if it.at = max(it.at, 0); t > it.AtT() {
		it.at = int(min((t-it.run.first-1)/it.run.step+1, int64(len(it.column))))
	}
	return it.current()
}

// At implements chunkenc.Iterator.
func (it *columnIterator) At() (int64, float64) { return it.AtT(), it.column[it.at] }

// AtT implements chunkenc.Iterator.
func (it *columnIterator) AtT() int64 { return it.run.first + int64(it.at)*it.run.step }

// Err implements chunkenc.Iterator.
func (it *columnIterator) Err() error { return it.run.err }
