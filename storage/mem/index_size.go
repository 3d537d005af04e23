// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package mem

import (
	"sync/atomic"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
)

const (
	// seriesBytes is the size of a series and of its entry in Table.order.
	seriesBytes = int64(unsafe.Sizeof(series{})) + 4
	// labelNameBytes is the size of an empty valueIndex and of its entry in postings.names.
	labelNameBytes = int64(unsafe.Sizeof(valueIndex{})) + 40

	// These averages, which include spare capacity, stand in for series that are not indexed yet.
	postingBytes    = 2
	labelValueBytes = 36
)

// indexSize counts the memory that a Table needs per series, regardless of its samples.
type indexSize struct{ index, labels atomic.Int64 }

// addSeries counts a new series. Table.index later replaces the estimate for its postings with
// their actual size.
func (s *indexSize) addSeries(ls labels.Labels) {
	s.index.Add(SeriesBytes(ls))
	s.labels.Add(int64(ls.ByteSize()))
}

// SeriesBytes estimates how much IndexBytes grows when the series is added. It assumes that one of
// the label values is new to the Table.
func SeriesBytes(ls labels.Labels) int64 { return seriesBytes + estimatePostings(ls.Len()) }

func estimatePostings(numLabels int) int64 { return int64(numLabels)*postingBytes + labelValueBytes }

// IndexBytes returns the memory held by the series and their postings. It excludes samples and
// label sets. It takes no locks.
func (t *Table) IndexBytes() int64 { return t.size.index.Load() }

// LabelBytes returns the size of the label sets of all series. The Table does not copy label sets,
// so it holds this memory only for series that the caller has forgotten. It takes no locks.
func (t *Table) LabelBytes() int64 { return t.size.labels.Load() }

// bytes returns the memory held by v, excluding the content of its lists.
func (v *valueIndex) bytes() int {
	return v.Bytes() + cap(v.postings)*int(unsafe.Sizeof(valuePostings{})) + cap(v.lists)*int(unsafe.Sizeof([]byte{}))
}
