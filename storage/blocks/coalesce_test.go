// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
)

// chunkOf returns a chunk of n samples at consecutive timestamps starting at from. Each value
// equals its timestamp.
func chunkOf(t *testing.T, from, n int64) chunks.Meta {
	t.Helper()
	c := chunkenc.NewXORChunk()
	app, err := c.Appender()
	require.NoError(t, err)
	for i := range n {
		app.Append(0, from+i, float64(from+i))
	}
	return chunks.Meta{Chunk: c, MinTime: from, MaxTime: from + n - 1}
}

// Compaction coalesces small chunks without losing or changing samples.
func TestCoalesceSmallChunks(t *testing.T) {
	series := func(cs ...chunks.Meta) storage.ChunkSeries {
		return &storage.ChunkSeriesEntry{Lset: labels.FromStrings("a", "b"), ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator {
			return storage.NewListChunkSeriesIterator(cs...)
		}}
	}
	merged := newChunkMerger(chunkenc.EncXOR)(
		series(chunkOf(t, 0, 30), chunkOf(t, 200, 120), chunkOf(t, 400, 100)),
		series(chunkOf(t, 50, 30), chunkOf(t, 90, 30), chunkOf(t, 330, 10), chunkOf(t, 500, 21)),
	)
	var sizes []int
	next := []int64{0, 50, 90, 200, 330, 400, 500}
	ends := []int64{30, 80, 120, 320, 340, 500, 521}
	at := next[0]
	it := merged.Iterator(nil)
	for it.Next() {
		m := it.At()
		sizes = append(sizes, m.Chunk.NumSamples())
		require.Equal(t, at, m.MinTime)
		samples := m.Chunk.Iterator(nil)
		last := int64(0)
		for samples.Next() != chunkenc.ValNone {
			ts, v := samples.At()
			require.Equal(t, at, ts)
			require.Equal(t, float64(at), v)
			last = ts
			if at++; at == ends[0] {
				next, ends = next[1:], ends[1:]
				if len(next) > 0 {
					at = next[0]
				}
			}
		}
		require.Equal(t, last, m.MaxTime)
	}
	require.NoError(t, it.Err())
	require.Empty(t, ends)
	require.Equal(t, []int{90, 130, 121}, sizes)
}
