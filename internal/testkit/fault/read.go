// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fault

import (
	"sync/atomic"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// OnRead, if set, is called for each read of a block's data. It may sleep to simulate a slow disk.
// Only the simulation sets it. A build tag would make that compile most packages a second time.
var OnRead atomic.Pointer[func(path string, bytes int)]

// Read reports a read of the file or block at path to OnRead.
func Read(path string, bytes int) {
	hook := OnRead.Load()
	if hook != nil && bytes > 0 {
		(*hook)(path, bytes)
	}
}

// ChunkReads wraps the pool for tsdb.OpenBlock, which may be nil, so that each chunk that is read
// from the block in dir is reported to OnRead. Chunks are memory-mapped, so no system call shows them.
// It returns pool itself unless OnRead is set.
func ChunkReads(dir string, pool chunkenc.Pool) chunkenc.Pool {
	if OnRead.Load() == nil {
		return pool
	}
	if pool == nil {
		pool = chunkenc.NewPool()
	}
	return reportingPool{pool, dir}
}

type reportingPool struct {
	chunkenc.Pool
	dir string
}

func (p reportingPool) Get(e chunkenc.Encoding, b []byte) (chunkenc.Chunk, error) {
	Read(p.dir, len(b))
	return p.Pool.Get(e, b)
}
