// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"fmt"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/storage/blockfile"
)

func withBlock(dir string, f func(*blockfile.Block) error) error {
	b, err := blockfile.Open(dir)
	if err != nil {
		return fmt.Errorf("open block %s: %w", dir, err)
	}
	return errors.Join(f(b), b.Close())
}

// blockSeries is one series of a block.
type blockSeries struct {
	ref    storage.SeriesRef
	labels labels.Labels
	chunks []chunks.Meta // In time order. Never empty.
	reader tsdb.ChunkReader
}

// eachSeries calls f for each series of the block in label order, ignoring tombstones. f may retain
// the labels, but no other field of its argument.
func eachSeries(b *blockfile.Block, f func(blockSeries) error) error {
	ir, err := b.Index()
	if err != nil {
		return err
	}
	defer ir.Close()
	cr, err := b.Chunks()
	if err != nil {
		return err
	}
	defer cr.Close()
	k, v := index.AllPostingsKey()
	p, err := ir.Postings(context.Background(), k, v)
	if err != nil {
		return err
	}
	p = ir.SortedPostings(p)
	x := blockSeries{reader: cr}
	var sb labels.ScratchBuilder
	for p.Next() {
		x.ref = p.At()
		if err := ir.Series(x.ref, &sb, &x.chunks); err != nil {
			return err
		}
		x.labels = sb.Labels()
		if len(x.chunks) == 0 {
			return fmt.Errorf("series %s has no chunks", x.labels)
		}
		if err := f(x); err != nil {
			return err
		}
	}
	return p.Err()
}

func (x blockSeries) open(m chunks.Meta) (chunkenc.Chunk, error) {
	c, iterable, err := x.reader.ChunkOrIterable(m)
	if err == nil && iterable != nil {
		err = errors.New("block returned an iterable instead of a chunk")
	}
	return c, err
}
