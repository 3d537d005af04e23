// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"context"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/query/blockread"
)

// Merge merges the chunks of one series for a compaction, and coalesces small chunks.
//
// Deprecated: Use Folder.Compact, which compacts whole blocks.
func Merge(series ...storage.ChunkSeries) storage.ChunkSeries {
	return newChunkMerger(chunkenc.EncXOR)(series...)
}

// NewQuerier is like tsdb.NewBlockQuerier, but is safe for series with several tombstones. Its Select
// ignores the hints.
//
// Deprecated: It has moved to an internal package.
func NewQuerier(b tsdb.BlockReader, mint, maxt int64) (storage.Querier, error) {
	q, err := blockread.NewQuerier(b, mint, maxt)
	if err != nil {
		return nil, err
	}
	return withoutHints{q}, nil
}

type withoutHints struct{ storage.Querier }

func (q withoutHints) Select(ctx context.Context, sorted bool, _ *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	return q.Querier.Select(ctx, sorted, nil, ms...)
}

// InMemory is the former name of [Files.IsMemtable].
//
// Deprecated: Use IsMemtable.
func (f Files) InMemory() bool { return f.IsMemtable() }

// Noted is the former name of [Files.RefreshMeta].
//
// Deprecated: Use RefreshMeta.
func (f Files) Noted(dir string) (Files, error) { return f.RefreshMeta(dir) }

// MakeOf is the former name of [Folder.MakeCompacted].
//
// Deprecated: Use MakeCompacted.
func (f *Folder) MakeOf(ctx context.Context, from ...Source) (*Block, error) {
	return f.MakeCompacted(ctx, from...)
}

// Remember is the former name of [Block.CacheLabels].
//
// Deprecated: Use CacheLabels.
func (b *Block) Remember(ctx context.Context, inMemory []labels.Labels) error {
	return b.CacheLabels(ctx, inMemory)
}

// Merge is the former name of [Folder.Compact].
//
// Deprecated: Use Compact.
func (f *Folder) Merge(ctx context.Context, dir string, from ...Source) (Files, error) {
	return f.Compact(ctx, dir, from...)
}
