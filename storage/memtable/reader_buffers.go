// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// WithArena returns an index reader for one goroutine, which takes the memory for its results from
// a.
func (x indexReader) WithArena(a *seriesutil.Arena) tsdb.IndexReader {
	x.buffers = &readBuffers{arena: a}
	return x
}

// readBuffers holds the unused parts of the batches that a reader has taken from an arena. The
// methods of a nil readBuffers allocate from the heap.
type readBuffers struct {
	arena   *seriesutil.Arena
	bytes   []byte
	chunks  []chunkenc.XORChunk
	samples []singleSampleChunk
	tails   []seriesutil.XORTail
}

const chunksPerBatch, bytesPerBatch = 64, 8 << 10

func (b *readBuffers) arenaOrNil() *seriesutil.Arena {
	if b == nil {
		return nil
	}
	return b.arena
}

// copyOpenChunk is like r.readableChunk(true).
func (b *readBuffers) copyOpenChunk(r *run) chunk {
	if b == nil || r.bytes == nil {
		return r.readableChunk(true)
	}
	c := r.current()
	c.data = append(seriesutil.Take(b.arena, &b.bytes, len(c.data), bytesPerBatch)[:0], c.data...)
	setSamples(c.data, int(r.n))
	return c
}

func (b *readBuffers) copyTail(tail seriesutil.XORTail) *seriesutil.XORTail {
	c := &seriesutil.Take(b.arena, &b.tails, 1, chunksPerBatch)[0]
	*c = tail
	c.Data = seriesutil.Take(b.arena, &b.bytes, len(tail.Data), bytesPerBatch)
	copy(c.Data, tail.Data)
	return c
}

// open is like c.open.
func (b *readBuffers) open(c chunk) (chunkenc.Chunk, error) {
	if b == nil || c.encoding != chunkenc.EncXOR {
		return c.open()
	}
	x := &seriesutil.Take(b.arena, &b.chunks, 1, chunksPerBatch)[0]
	x.Reset(c.data)
	return x, nil
}

func (b *readBuffers) singleSample(t int64, v float64) *singleSampleChunk {
	if b == nil {
		return &singleSampleChunk{t: t, v: v}
	}
	c := &seriesutil.Take(b.arena, &b.samples, 1, chunksPerBatch)[0]
	c.t, c.v = t, v
	return c
}
