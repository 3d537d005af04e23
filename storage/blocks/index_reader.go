// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Index implements tsdb.BlockReader.
func (b *Block) Index() (tsdb.IndexReader, error) {
	r, err := b.OpenIndex()
	if err != nil {
		return nil, err
	}
	return &indexReader{IndexReader: r, block: b, cache: b.folder.labelCaches.get(b.Dir())}, nil
}

// indexReader adds the shortcuts of seriesutil/readers.go to the index of a live block.
type indexReader struct {
	blockfile.IndexReader
	block *Block
	cache *labelCache // May be nil.
	scan  scan
}

var (
	_ seriesutil.BlockSizer  = (*indexReader)(nil)
	_ seriesutil.LabelCacher = (*indexReader)(nil)
	_ seriesutil.MetaReader  = (*indexReader)(nil)
	_ seriesutil.Prober      = (*indexReader)(nil)
	_ seriesutil.RangeTester = (*indexReader)(nil)

	_ seriesutil.ChunkCopier = (*blockfile.Block)(nil) // Its chunk reader embeds it.
)

// Series implements tsdb.IndexReader.
func (x *indexReader) Series(ref storage.SeriesRef, b *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	if err := x.IndexReader.Series(ref, b, metas); err != nil {
		return err
	}
	x.countRead(metas)
	return nil
}
