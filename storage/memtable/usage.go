// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"sync/atomic"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// Usage is the memory that a Table holds, in bytes.
type Usage struct {
	// Fixed is the cost of the series regardless of their samples: their entries, their postings
	// and the initial buffer of their first chunk. A flush does not free it for long, because the
	// next Table needs it too.
	Fixed int64
	// Labels is the size of the label sets, which the caller usually shares with the Table.
	Labels int64

	Floats     int64 // In-order floats.
	Histograms int64 // In-order histograms.
	OutOfOrder int64 // Out-of-order samples of all types.

	// Views is the state that is saved for open Views. It stops growing with the last commit.
	Views int64
}

// Samples returns the bytes that are held for samples of all kinds.
func (u Usage) Samples() int64 { return u.Floats + u.Histograms + u.OutOfOrder }

// Sizes of the private structs of package chunkenc, rounded up to the allocator's size classes.
const (
	tsdbChunkBytes         = 32
	floatAppenderBytes     = 96
	histogramAppenderBytes = 256
	// An appender keeps two words per bucket: value and delta, or value and XOR window.
	appenderBucketBytes = 16
)

// Usage returns the memory that the Table holds. Must be called by the writer, or after the last
// Commit.
func (t *Table) Usage() Usage {
	u := t.usage
	u.Fixed = t.IndexBytes() + int64(t.numSeries())*initialChunkBytes +
		int64(cap(t.pending))*int64(unsafe.Sizeof(pending{})) + int64(cap(t.others))*int64(unsafe.Sizeof(Sample{}))
	u.Labels, u.Views = t.LabelBytes(), t.versions.bytes()
	return u
}

// LimitAppenders limits the memory for the encoder states of open histogram chunks, which are often
// ten times as large as the chunks. A series whose state does not fit recovers it from its chunk
// for each sample, which is slower. There is no limit by default. Must be called by the writer.
func (t *Table) LimitAppenders(bytes int64) { t.maxAppenderBytes = bytes }

// footprint is the part of a run's memory that can be measured in constant time.
type footprint struct {
	bytes    int // Everything except the data of full chunks.
	appender int // The part of bytes that is the state of a histogram appender.
	full     int // Number of full chunks.
}

func (r *run) footprint() footprint {
	f := footprint{bytes: cap(r.bytes)}
	if r.extra == nil {
		return f
	}
	f.full = len(r.extra.full)
	f.bytes += int(unsafe.Sizeof(*r.extra)) + cap(r.extra.full)*int(unsafe.Sizeof(chunk{}))
	if o := r.extra.open; o != nil {
		f.appender = o.appenderBytes
		f.bytes += int(unsafe.Sizeof(*o)) + tsdbChunkBytes + cap(o.Bytes()) + o.appenderBytes
		if o.Encoding() == chunkenc.EncXOR2 {
			f.bytes += floatAppenderBytes
		}
	}
	return f
}

// settle returns the bytes by which r has grown since it had the footprint before. It first drops
// the run's histogram appender if that exceeds the limit.
func (t *Table) settle(r *run, before footprint) int64 {
	after := r.footprint()
	if after.appender > 0 && t.appenderBytes+int64(after.appender-before.appender) > t.maxAppenderBytes {
		r.extra.open.dropAppender()
		after = r.footprint()
	}
	t.appenderBytes += int64(after.appender - before.appender)
	grown := after.bytes - before.bytes
	for _, c := range r.extraOrZero().full[before.full:] {
		grown += cap(c.data)
	}
	return int64(grown)
}

// appenderBytes returns the size of an appender that has just encoded x, or 0 if x is a float.
func (x Sample) appenderBytes() int {
	var buckets, words int
	switch {
	case x.H != nil:
		buckets = len(x.H.PositiveBuckets) + len(x.H.NegativeBuckets)
		words = len(x.H.PositiveSpans) + len(x.H.NegativeSpans) + len(x.H.CustomValues)
	case x.FH != nil:
		buckets = len(x.FH.PositiveBuckets) + len(x.FH.NegativeBuckets)
		words = len(x.FH.PositiveSpans) + len(x.FH.NegativeSpans) + len(x.FH.CustomValues)
	default:
		return 0
	}
	return histogramAppenderBytes + buckets*appenderBucketBytes + words*wordBytes
}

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
