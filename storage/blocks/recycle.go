// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// Recycling wraps the chunk reader of one of the folder's blocks, so that package view returns the
// chunk objects to their pool. Reading a whole block then leaves no garbage.
func (f *Folder) Recycling(r tsdb.ChunkReader) tsdb.ChunkReader { return recyclingReader{r, f.pool} }

type recyclingReader struct {
	tsdb.ChunkReader
	pool chunkenc.Pool
}

func (r recyclingReader) Recycle(c *chunkenc.XORChunk) {
	_ = r.pool.Put(c) // Only fails for an unknown encoding.
}
