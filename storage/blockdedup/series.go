// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockdedup

import (
	"math"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// member is a series of a family. As a storage.Series, it has the elected samples.
type member struct {
	labels labels.Labels
	copies []storage.Series // By replica. Nil if the replica does not have the series.
	family *family
	spans  []span // In time order. Set by family.elect.
}

// span is a closed time range in which all samples of one replica are elected.
type span struct {
	from, to int64
	replica  int // Or marker.
}

// marker in span.replica stands for a stale marker at span.from that no replica has.
const marker = -1

// Labels implements storage.Series.
func (m *member) Labels() labels.Labels { return m.labels }

// Iterator implements storage.Series.
func (m *member) Iterator(chunkenc.Iterator) chunkenc.Iterator {
	err := m.family.elect()
	return &iterator{copies: m.copies, open: make([]chunkenc.Iterator, len(m.copies)), spans: m.spans, err: err}
}

// iterator iterates over the samples in a list of spans.
type iterator struct {
	chunkenc.Iterator // The iterator that has the current sample, or nil if there is none.
	copies            []storage.Series
	open              []chunkenc.Iterator // By replica. Each is opened on first use.
	spans             []span              // The current sample is in the first span.
	current           chunkenc.ValueType
	err               error
}

// Next implements chunkenc.Iterator.
func (i *iterator) Next() chunkenc.ValueType {
	if i.Iterator == nil {
		return i.find(math.MinInt64)
	}
	if i.AtT() < i.spans[0].to && i.accept(i.Iterator.Next()) {
		return i.current
	}
	i.spans = i.spans[1:]
	return i.find(math.MinInt64)
}

// Seek implements chunkenc.Iterator.
func (i *iterator) Seek(t int64) chunkenc.ValueType {
	if i.Iterator != nil && i.AtT() >= t {
		return i.current
	}
	return i.find(t)
}

// find moves to the first sample at or after t in the remaining spans.
func (i *iterator) find(t int64) chunkenc.ValueType {
	for ; len(i.spans) > 0 && i.err == nil; i.spans = i.spans[1:] {
		switch s := i.spans[0]; {
		case s.to < t:
		case s.replica == marker:
			i.Iterator, i.current = markerIterator{chunkenc.NewNopIterator(), s.from}, chunkenc.ValFloat
			return i.current
		default:
			if i.open[s.replica] == nil {
				i.open[s.replica] = i.copies[s.replica].Iterator(nil)
			}
			if i.Iterator = i.open[s.replica]; i.accept(i.Iterator.Seek(max(t, s.from))) {
				return i.current
			}
		}
	}
	i.Iterator = nil
	return chunkenc.ValNone
}

// accept reports whether the underlying iterator has moved to a sample of the current span.
func (i *iterator) accept(vt chunkenc.ValueType) bool {
	if i.current = vt; vt == chunkenc.ValNone {
		// The replica is exhausted, and not every iterator allows a Seek after its end.
		i.err, i.open[i.spans[0].replica] = i.Iterator.Err(), chunkenc.NewNopIterator()
		return false
	}
	return i.AtT() <= i.spans[0].to
}

// Err implements chunkenc.Iterator.
func (i *iterator) Err() error { return i.err }

// markerIterator is positioned at a stale marker.
type markerIterator struct {
	chunkenc.Iterator
	t int64
}

func (m markerIterator) At() (int64, float64) { return m.t, math.Float64frombits(value.StaleNaN) }
func (m markerIterator) AtT() int64           { return m.t }
