// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// Merge merges the chunks of one series for a compaction, and coalesces small chunks.
//
// Deprecated: Use Folder.Merge, which compacts whole blocks.
func Merge(series ...storage.ChunkSeries) storage.ChunkSeries {
	return newChunkMerger(chunkenc.EncXOR)(series...)
}
