// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"context"
	"fmt"

	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
)

// TSDB's errors do not name the block, so a repair would have to search all blocks for the corrupt
// one. The readers of a Source add its directory.

// readError returns err, which may be nil, with the directory of the block.
func (b *Block) readError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("block %s: %w", b.Dir(), err)
}

// Chunks implements tsdb.BlockReader.
func (s Source) Chunks() (tsdb.ChunkReader, error) {
	r, err := s.Block.Chunks()
	if err != nil {
		return nil, err
	}
	return &chunkReader{r, s.Block}, nil
}

type chunkReader struct {
	tsdb.ChunkReader
	block *Block
}

// ChunkOrIterable implements tsdb.ChunkReader.
func (r *chunkReader) ChunkOrIterable(m chunks.Meta) (chunkenc.Chunk, chunkenc.Iterable, error) {
	c, iterable, err := r.ChunkReader.ChunkOrIterable(m)
	return c, iterable, r.block.readError(err)
}

// PostingsForLabelMatching implements tsdb.IndexReader.
func (x *indexReader) PostingsForLabelMatching(ctx context.Context, name string, match func(string) bool) index.Postings {
	return x.namingBlock(ctx, x.IndexReader.PostingsForLabelMatching(ctx, name, match))
}

// PostingsForAllLabelValues implements tsdb.IndexReader.
func (x *indexReader) PostingsForAllLabelValues(ctx context.Context, name string) index.Postings {
	return x.namingBlock(ctx, x.IndexReader.PostingsForAllLabelValues(ctx, name))
}

// namingBlock relies on TSDB verifying all lists before it returns p.
func (x *indexReader) namingBlock(ctx context.Context, p index.Postings) index.Postings {
	if err := p.Err(); err != nil && ctx.Err() == nil {
		return index.ErrPostings(x.block.readError(err))
	}
	return p
}
