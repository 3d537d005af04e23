// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"context"
	"sync/atomic"

	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
)

// Compactions, uploads and consistency checks scan all series of a block once. The mapped pages
// would then count as resident memory for as long as the block exists, so a scan releases them as it
// goes. They stay in the page cache, and a query that needs one again pays a minor page fault.

// releaseInterval is the number of series and chunks that a scan reads between two releases, which
// is a few megabytes.
const releaseInterval = 1 << 15

// scan is the progress of an indexReader that has asked for all series.
type scan struct {
	begun atomic.Bool
	read  atomic.Int64 // Number of series and chunks.
}

// Postings implements tsdb.IndexReader.
func (x *indexReader) Postings(ctx context.Context, name string, values ...string) (index.Postings, error) {
	if all, _ := index.AllPostingsKey(); name == all {
		x.scan.begun.Store(true)
	}
	return x.IndexReader.Postings(ctx, name, values...)
}

// countRead records that a series was read. metas may be nil.
func (x *indexReader) countRead(metas *[]chunks.Meta) {
	n := int64(1)
	if metas != nil {
		n += int64(len(*metas))
	}
	if x.scan.begun.Load() && x.scan.read.Add(n)%releaseInterval < n {
		x.block.releasePages()
	}
}

// Close implements tsdb.IndexReader.
func (x *indexReader) Close() error {
	if x.scan.read.Load() >= releaseInterval {
		x.block.releasePages()
	}
	return x.IndexReader.Close()
}

// releasePages removes the block's files from the resident memory of the process.
func (b *Block) releasePages() {
	if err := b.ReleasePages(); err != nil {
		b.folder.logger.Debug("Cannot release the mapped pages of a block", "block", b.Dir(), "err", err)
	}
}
