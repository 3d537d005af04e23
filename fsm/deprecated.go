// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/fsm/table"
	"github.com/deucaliondb/deucalion/storage"
)

// Add adds an exemplar to f.Ring.
//
// Deprecated: Use the method of f.Ring.
func (f *FSM) Add(ls labels.Labels, x exemplar.Exemplar) bool { return f.Ring.Add(ls, x) }

// Copy returns all exemplars in f.Ring.
//
// Deprecated: Use the method of f.Ring.
func (f *FSM) Copy() []snapshot.Exemplar { return f.Ring.Copy() }

// IsNewest reports whether x is the newest exemplar of a series in f.Ring.
//
// Deprecated: Use the method of f.Ring.
func (f *FSM) IsNewest(ls labels.Labels, x exemplar.Exemplar) bool { return f.Ring.IsNewest(ls, x) }

// Reset replaces the contents of f.Ring.
//
// Deprecated: Use the method of f.Ring.
func (f *FSM) Reset(size int64, xs []snapshot.Exemplar) { f.Ring.Reset(size, xs) }

// Resize changes the capacity of f.Ring.
//
// Deprecated: Use the method of f.Ring.
func (f *FSM) Resize(size int64) { f.Ring.Resize(size) }

// Float adds a float sample to the current series.
//
// Deprecated: Use Add.
func (b *Batch) Float(t int64, v float64) { b.Add(storage.Sample{T: t, V: v}) }

// Histogram adds an integer histogram to the current series.
//
// Deprecated: Use Add.
func (b *Batch) Histogram(t int64, h *histogram.Histogram) { b.Add(storage.Sample{T: t, H: h}) }

// FloatHistogram adds a float histogram to the current series.
//
// Deprecated: Use Add.
func (b *Batch) FloatHistogram(t int64, fh *histogram.FloatHistogram) {
	b.Add(storage.Sample{T: t, FH: fh})
}

// AppendKey appends a label to the key of a series.
//
// Deprecated: Use table.AppendKey.
func AppendKey[T string | []byte](key []byte, name, value T) []byte {
	return table.AppendKey(key, name, value)
}
