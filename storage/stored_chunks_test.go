// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"math"
	"testing"

	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// cachingReader returns the same memory for each read of a chunk, whereas a block returns copies.
type cachingReader struct {
	tsdb.ChunkReader
	cache map[int64]chunkenc.Chunk // By MinTime.
}

func (r cachingReader) ChunkOrIterable(m chunks.Meta) (_ chunkenc.Chunk, _ chunkenc.Iterable, err error) {
	if r.cache[m.MinTime] == nil {
		r.cache[m.MinTime], _, err = r.ChunkReader.ChunkOrIterable(m)
	}
	return r.cache[m.MinTime], nil, err
}

// Only the chunks that a range, a delete or a late sample affects are encoded again.
func TestStoredChunksPassThrough(t *testing.T) {
	const minute = 60_000
	x := openManual(t)
	x.fill("a", base, 1000)
	x.freezeFlush()
	// read returns the address of each chunk, which stays the same if the chunk is not encoded again.
	cache := map[int64]chunkenc.Chunk{}
	read := func(mint int64, wantSamples int) map[*byte]bool {
		q, err := x.ChunkQuerier(mint, math.MaxInt64)
		require.NoError(t, err)
		defer q.Close()
		for _, s := range q.(chunkQuerier).Sources {
			if s.Mapped {
				s.Chunks = cachingReader{s.Chunks, cache}
			}
		}
		set := q.Select(seriesutil.WithFlags(t.Context(), seriesutil.StoredChunks), true, nil, named("a")...)
		require.True(t, set.Next())
		metas, err := promstorage.ExpandChunks(set.At().Iterator(nil))
		require.NoError(t, err)
		addresses, samples := map[*byte]bool{}, 0
		for _, m := range metas {
			require.GreaterOrEqual(t, m.MinTime, mint)
			addresses[&m.Chunk.Bytes()[0]] = true
			mint, samples = m.MaxTime+1, samples+m.Chunk.NumSamples()
		}
		require.Equal(t, wantSamples, samples)
		return addresses
	}
	stored := read(base, 1000)
	x.add("a", base+300*minute+1, 7)
	x.delete("a", base+800*minute, base+809*minute)
	require.Greater(t, len(stored), 3)
	for address := range read(base+5*minute, 1000+1-10-5) {
		delete(stored, address)
	}
	require.Len(t, stored, 3)

	const later = base + 2000*minute
	x.fill("a", later, 1000)
	stored = read(later, 1000)
	x.add("a", later+300*minute+1, 7)
	for address := range read(later, 1001) {
		delete(stored, address)
	}
	require.Len(t, stored, 2, "the memtable's open chunk is always copied")
}
