// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"errors"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/storage/memtable"
)

// maxCoalescedSamples is the maximum number of samples in a coalesced chunk. TSDB's chunks normally
// have 120 samples, and at most twice as many.
const maxCoalescedSamples = 180

// maxCoalescedSamplesXOR2 is the same limit for XOR2 chunks, in which every sample from the 127th
// on takes more space.
const maxCoalescedSamplesXOR2 = 120

// newChunkMerger returns the function that merges the chunks of a series during compaction. It
// works like TSDB's, but also coalesces the small chunks left by memtables that were frozen early,
// because every chunk costs index space and query time. Floats are written with the given encoding,
// unless they have start timestamps, which require XOR2.
func newChunkMerger(floats chunkenc.Encoding) storage.VerticalChunkSeriesMergeFunc {
	overlapping := storage.NewCompactingChunkSeriesMergerWithFloatEncoding(storage.ChainedSeriesMerge, func() chunkenc.Encoding { return floats })
	return func(series ...storage.ChunkSeries) storage.ChunkSeries {
		merged := overlapping(series...)
		return &storage.ChunkSeriesEntry{Lset: merged.Labels(), ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator {
			in := merged.Iterator(nil)
			return &coalescingIterator{in: in, floats: floats, more: in.Next()}
		}}
	}
}

// coalescingIterator is a chunks.Iterator that combines adjacent small float chunks.
type coalescingIterator struct {
	in     chunks.Iterator
	floats chunkenc.Encoding
	more   bool // Whether in is positioned at a chunk that is not part of cur.
	cur    chunks.Meta
	parts  []chunkenc.Chunk // The input chunks that make up cur.
	err    error
}

func (j *coalescingIterator) At() chunks.Meta { return j.cur }

func (j *coalescingIterator) Err() error { return errors.Join(j.err, j.in.Err()) }

func (j *coalescingIterator) Next() bool {
	if !j.more || j.err != nil {
		return false
	}
	j.cur = j.in.At()
	j.parts = append(j.parts[:0], j.cur.Chunk)
	size, most := j.cur.Chunk.NumSamples(), maxCoalescedSamples
	if j.floats == chunkenc.EncXOR2 || j.cur.Chunk.Encoding() == chunkenc.EncXOR2 {
		most = maxCoalescedSamplesXOR2
	}
	for j.more = j.in.Next(); j.more; j.more = j.in.Next() {
		next := j.in.At()
		size += next.Chunk.NumSamples()
		if size > most || !chunkenc.CompatibleValues(j.cur.Chunk.Encoding(), next.Chunk.Encoding()) {
			break
		}
		j.parts = append(j.parts, next.Chunk)
		j.cur.MaxTime = next.MaxTime
	}
	if e := encodingOf(j.parts, j.floats); len(j.parts) > 1 || e != j.cur.Chunk.Encoding() {
		j.cur.Chunk, j.err = recode(j.parts, e)
	}
	return j.err == nil
}

// encodingOf returns the encoding for the chunk that combines parts. floats is the encoding for
// floats without start timestamps.
func encodingOf(parts []chunkenc.Chunk, floats chunkenc.Encoding) chunkenc.Encoding {
	e := parts[0].Encoding()
	if !chunkenc.CompatibleValues(e, floats) {
		return e // Histograms keep their encoding.
	}
	for _, c := range parts {
		if c.Encoding() == chunkenc.EncXOR2 && c.Bytes()[stHeaderOffset] != 0 {
			return chunkenc.EncXOR2
		}
	}
	return floats
}

// stHeaderOffset is the offset of the byte in an XOR2 chunk that follows the sample count. The byte
// is 0 if the chunk has no start timestamps.
const stHeaderOffset = 2

// recode encodes the float samples of parts as a single chunk with encoding e.
func recode(parts []chunkenc.Chunk, e chunkenc.Encoding) (chunkenc.Chunk, error) {
	size := 0
	for _, c := range parts {
		size += c.NumSamples()
	}
	if e == chunkenc.EncXOR && size <= maxCoalescedSamples {
		var times [maxCoalescedSamples]int64
		var values [maxCoalescedSamples]float64
		n := 0
		err := eachFloat(parts, func(_, t int64, v float64) { times[n], values[n], n = t, v, n+1 })
		if err != nil {
			return nil, err
		}
		return memtable.EncodeOptimalXOR(times[:n], values[:n])
	}
	own, err := chunkenc.NewEmptyChunk(e)
	if err != nil {
		return nil, err
	}
	to, err := own.Appender()
	if err != nil {
		return nil, err
	}
	return own, eachFloat(parts, to.Append)
}

func eachFloat(parts []chunkenc.Chunk, fn func(st, t int64, v float64)) error {
	var it chunkenc.Iterator
	for _, c := range parts {
		it = c.Iterator(it)
		for it.Next() != chunkenc.ValNone {
			t, v := it.At()
			fn(it.AtST(), t, v)
		}
		if err := it.Err(); err != nil {
			return err
		}
	}
	return nil
}
