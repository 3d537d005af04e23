// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"math"
	"slices"
	"sort"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// series is a storage.Series made of non-overlapping parts in time order.
type series struct {
	labels labels.Labels
	parts  []part
	one    [1]part // Backing array of parts in the common case of a single part.
	trim   *trimSet
}

// Labels implements storage.Series.
func (s *series) Labels() labels.Labels { return s.labels }

// NumSources returns the number of sources that have samples of the series.
func (s *series) NumSources() int { return len(s.parts) }

// surelyHasSample reports whether the series is known to have a sample without reading a chunk.
func (s *series) surelyHasSample() bool {
	return slices.ContainsFunc(s.parts, func(p part) bool {
		// Trim may have narrowed the range since the selection.
		return p.hasSample && s.trim.mint <= p.set.mint && p.set.maxt <= s.trim.maxt
	})
}

// ExtraBytes returns the memory that the series holds beyond that of a series with one chunk. It
// leaves out remote sources, which reserve their own memory.
func (s *series) ExtraBytes() int {
	const partBytes, metaBytes = 80, 40
	n := -partBytes - metaBytes
	for i := range s.parts {
		if p := &s.parts[i]; p.set.source.Ahead == nil {
			n += partBytes + metaBytes*len(p.chunks)
		}
	}
	return max(n, 0)
}

// Iterator implements storage.Series.
func (s *series) Iterator(it chunkenc.Iterator) chunkenc.Iterator {
	i := s.iterator(it)
	if s.trim.newest {
		i.seekNewest()
	}
	return i
}

// Shared implements seriesutil.SharedSeries. Memtables and blocks allow concurrent reads.
func (*series) Shared() {}

// noTrim is the trimSet that leaves samples unchanged.
var noTrim = &trimSet{mint: math.MinInt64, maxt: math.MaxInt64, keepsHints: true, onError: func(err error) error { return err }}

func (s *series) iterator(it chunkenc.Iterator) *iterator {
	i, ok := it.(*iterator)
	if !ok {
		i = &iterator{}
	}
	*i = iterator{
		labels: s.labels, parts: s.parts, trim: s.trim, from: s.trim.mint, raw: i.raw, xor: i.xor,
		metaBuf: i.metaBuf[:0], chunkBuf: i.chunkBuf, b: i.b,
	}
	return i
}

// iterator iterates over a series. It reads a chunk only if a sample in it is requested.
type iterator struct {
	chunkenc.Iterator // Iterator of the current chunk, or nil before the first.
	// Same as Iterator if the chunk needs no filtering, otherwise nil. Used as a fast path.
	fast             *xorIterator
	trim             *trimSet
	from             int64
	labels           labels.Labels
	parts            []part               // Parts after the current one.
	set              *sourceSet           // Origin of the current part.
	chunks           []chunks.Meta        // Remaining chunks of the current part.
	deletedIntervals tombstones.Intervals // Deleted intervals of the current part.
	end              int64                // Max time of the current chunk.
	vt               chunkenc.ValueType   // Type of the current sample.
	// Whether Next must return the current sample without advancing.
	ready bool
	err   error

	trimmed  trimIterator      // Wraps the current chunk if it needs trimming.
	raw      chunkenc.Iterator // Unwrapped iterator of the latest chunk, kept for reuse.
	xor      *xorIterator      // Kept for reuse.
	deleted  tsdb.DeletedIterator
	metaBuf  []chunks.Meta
	chunkBuf []byte            // Holds the current chunk if it is from a block.
	copied   chunkenc.XORChunk // Saves an allocation for such a chunk.
	single   seriesutil.Single
	b        labels.ScratchBuilder
}

// open opens the next chunk that ends at or after t, and reports whether there is one.
func (i *iterator) open(t int64) bool {
	for i.failure() == nil {
		i.chunks = i.chunks[sort.Search(len(i.chunks), func(k int) bool { return i.chunks[k].MaxTime >= t }):]
		if len(i.chunks) > 0 {
			return i.openChunk()
		}
		for len(i.parts) > 0 && i.parts[0].maxt < t {
			i.parts = i.parts[1:]
		}
		if len(i.parts) == 0 {
			return false
		}
		i.openPart()
	}
	return false
}

func (i *iterator) openPart() {
	p := &i.parts[0]
	i.parts = i.parts[1:]
	i.set, i.chunks, i.deletedIntervals = p.set, p.chunks, nil
	if p.onlyChunk != 0 {
		i.metaBuf = append(i.metaBuf[:0], chunks.Meta{Ref: p.onlyChunk, MinTime: p.mint, MaxTime: p.maxt})
		i.chunks = i.metaBuf
	} else if p.chunks == nil {
		if x, ok := p.set.source.Index.(seriesutil.MetaReader); ok {
			i.err = x.ChunkMetas(p.ref, &i.b, &i.metaBuf)
		} else {
			i.err = p.set.source.Index.Series(p.ref, &i.b, &i.metaBuf)
		}
		i.chunks = overlappingChunks(i.metaBuf, p.mint, p.set.maxt)
	}
	if p.set.prefetcher != nil && i.err == nil {
		p.set.prefetcher.WillRead(p.ref, i.chunks)
	}
	if p.set.source.Gone != nil && i.err == nil {
		i.deletedIntervals, i.err = p.set.source.Gone(p.ref, i.labels)
	}
}

// readChunk is like ChunkOrIterable, but its result is only valid until the next call.
func (i *iterator) readChunk(m chunks.Meta) (chunkenc.Chunk, chunkenc.Iterable, error) {
	copier, ok := i.set.source.Chunks.(seriesutil.ChunkCopier)
	if !ok {
		return i.set.source.Chunks.ChunkOrIterable(m)
	}
	encoding, data, err := copier.CopyChunk(m.Ref, &i.chunkBuf)
	if err != nil {
		return nil, nil, err
	}
	if encoding == chunkenc.EncXOR {
		i.copied.Reset(data)
		return &i.copied, nil, nil
	}
	c, err := chunkenc.FromData(encoding, data)
	return c, nil, err
}

func (i *iterator) openChunk() bool {
	m := i.chunks[0]
	i.chunks = i.chunks[1:]
	c, iterable, err := i.readChunk(m)
	if i.err = err; err != nil {
		return false
	}
	i.fast = nil
	if i.xor == nil {
		i.xor = &xorIterator{}
	}
	switch x := c.(type) {
	case *chunkenc.XORChunk:
		i.xor.reset(x.Bytes())
		i.raw = i.xor
	case *seriesutil.XORTail:
		i.xor.resetTail(x)
		i.raw = i.xor
	case nil:
		i.raw = chunkIterator(iterable, nil)
	default:
		i.raw = chunkIterator(c, i.raw)
	}
	if i.raw == i.xor && len(i.deletedIntervals) == 0 && m.MaxTime <= i.trim.maxt {
		i.fast = i.xor
	}
	i.Iterator = i.raw
	if len(i.deletedIntervals) > 0 {
		i.deleted = tsdb.DeletedIterator{Iter: i.Iterator, Intervals: i.deletedIntervals}
		i.Iterator = &i.deleted
	}
	// Even an untrimmed series must not have a hint that refers to a deleted sample.
	if (i.trim != noTrim || len(i.deletedIntervals) > 0) && (iterable != nil || !chunkenc.CompatibleValues(c.Encoding(), chunkenc.EncXOR)) {
		i.trimmed = trimIterator{Iterator: i.Iterator, set: i.trim, started: true, deleted: i.deletedIntervals}
		i.Iterator = &i.trimmed
	}
	i.end = m.MaxTime
	return true
}

// Next implements chunkenc.Iterator.
func (i *iterator) Next() chunkenc.ValueType {
	if f := i.fast; f != nil && f.at+1 < f.n {
		f.at++
		return chunkenc.ValFloat
	}
	if i.ready {
		i.ready = false
		return i.vt
	}
	if i.vt != chunkenc.ValNone {
		if i.vt = i.Iterator.Next(); i.vt != chunkenc.ValNone {
			return i.inRange()
		}
	}
	return i.find(i.from)
}

// Seek implements chunkenc.Iterator.
func (i *iterator) Seek(t int64) chunkenc.ValueType {
	i.ready = false
	if i.vt != chunkenc.ValNone {
		if i.AtT() >= t {
			return i.vt
		}
		if i.end >= t {
			if i.vt = i.Iterator.Seek(t); i.vt != chunkenc.ValNone {
				return i.inRange()
			}
		}
	}
	return i.find(max(t, i.from))
}

// find moves to the first sample at or after t in the remaining chunks.
func (i *iterator) find(t int64) chunkenc.ValueType {
	for i.open(t) {
		if i.vt = i.Iterator.Seek(t); i.vt != chunkenc.ValNone {
			return i.inRange()
		}
	}
	i.vt, i.fast = chunkenc.ValNone, nil
	return i.vt
}

// inRange returns the type of the current sample, or ends the iteration if the sample is past the
// end of the range.
func (i *iterator) inRange() chunkenc.ValueType {
	if i.end > i.trim.maxt && i.AtT() > i.trim.maxt {
		i.vt, i.chunks, i.parts = chunkenc.ValNone, nil, nil
	}
	return i.vt
}

// At implements chunkenc.Iterator.
func (i *iterator) At() (int64, float64) {
	if f := i.fast; f != nil {
		return f.times[f.at], f.values[f.at]
	}
	return i.Iterator.At()
}

// FloatBatch implements seriesutil.Batcher.
func (i *iterator) FloatBatch(until int64) ([]int64, []float64) {
	f := i.xor
	if f == nil || i.Iterator != f {
		return i.single.Batch(i.Iterator, until)
	}
	from, to := f.at, f.n
	for until = min(until, i.trim.maxt); to-1 > from && f.times[to-1] > until; {
		to--
	}
	f.at = to - 1
	return f.times[from:to], f.values[from:to]
}

// AtT implements chunkenc.Iterator.
func (i *iterator) AtT() int64 {
	if f := i.fast; f != nil {
		return f.times[f.at]
	}
	return i.Iterator.AtT()
}

// AtST implements chunkenc.Iterator.
func (i *iterator) AtST() int64 {
	if i.fast != nil {
		return 0
	}
	return i.Iterator.AtST()
}

// Err implements chunkenc.Iterator.
func (i *iterator) Err() error { return i.trim.onError(i.failure()) }

func (i *iterator) failure() error {
	if i.err == nil && i.Iterator != nil {
		return i.raw.Err()
	}
	return i.err
}

var (
	_ readbudget.SourceCounter = (*series)(nil)
	_ readbudget.SourceCounter = (*overlappingSeries)(nil)
	_ readbudget.SourceCounter = (*labelsOnlySeries)(nil)
)
