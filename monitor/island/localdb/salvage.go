// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// No other node has a copy of a block, and a corrupt one would fail the island's rules and its merge
// for good. So after a read has failed, the block is replaced with its readable samples. The others
// count as dropped.

// ReportCorrupt has the block in dir, a result of BlockOf, salvaged because another reader has rejected it.
func (db *DB) ReportCorrupt(dir string) {
	for _, b := range db.parts.Load().blocks {
		if b.Dir() == dir {
			b.isCorrupt.Store(true)
		}
	}
}

// salvageCorruptBlocks replaces the blocks of which a read has failed. db.upkeep must be held.
func (db *DB) salvageCorruptBlocks(ctx context.Context) error {
	for _, b := range db.parts.Load().blocks {
		if !b.isCorrupt.Load() {
			continue
		}
		err := db.copyReadable(ctx, b)
		if _, ok := errors.AsType[*blockfile.ReadError](err); ok { // Its list of series is unreadable.
			err = db.quarantine(b.Dir(), err)
		}
		if err == nil {
			err = db.removeBlocks([]*block{b})
		}
		if err != nil {
			return fmt.Errorf("salvage the corrupt block %s: %w", b.Dir(), err)
		}
	}
	return nil
}

// copyReadable adds a block with the readable samples of b.
func (db *DB) copyReadable(ctx context.Context, b *block) error {
	q, err := blockfile.NewQuerier(readableBlock{b}, b.MinTime(), b.MaxTime()-1)
	if err != nil {
		return err
	}
	defer q.Close()
	old := b.Meta()
	meta := tsdb.BlockMeta{ULID: ulid.Make(), MinTime: old.MinTime, MaxTime: old.MaxTime, Compaction: old.Compaction}
	kept, err := db.addBlock(ctx, q, meta, b.lastDelete)
	if err != nil {
		return err
	}
	total := max(old.Stats.NumSamples, kept)
	db.opts.Dropped.Add(float64(total - kept))
	db.opts.Failed("Replaced a corrupt block of island mode with its readable samples; check the disk",
		fmt.Errorf("block %s: kept %d of %d samples", b.Dir(), kept, total))
	return nil
}

// quarantine moves a block of which nothing can be read out of the store.
func (db *DB) quarantine(dir string, cause error) error {
	meta, _ := blocks.ReadMeta(dir) // Without it, the number of samples is unknown.
	aside := db.opts.Dir + "-" + filepath.Base(dir) + durable.CorruptSuffix
	if err := durable.Rename(dir, aside); err != nil {
		return err
	}
	db.opts.Dropped.Add(float64(meta.Stats.NumSamples))
	db.opts.Failed("Cannot read a corrupt block of island mode, so its samples are lost; check the disk",
		fmt.Errorf("moved to %s: %w", aside, cause))
	return nil
}

// readableBlock hides the series and chunks of a block that cannot be read.
type readableBlock struct{ *block }

func (b readableBlock) Index() (tsdb.IndexReader, error) {
	index, err := b.block.Index()
	return readableIndex{index, b.Block}, err
}

type readableIndex struct {
	tsdb.IndexReader
	block *blockfile.Block
}

func (x readableIndex) Series(ref storage.SeriesRef, builder *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	if err := x.IndexReader.Series(ref, builder, metas); err != nil {
		return storage.ErrNotFound // A querier skips the series.
	}
	var buf []byte
	*metas = slices.DeleteFunc(*metas, func(m chunks.Meta) bool {
		_, _, err := x.block.CopyChunk(m.Ref, &buf)
		return err != nil
	})
	return nil
}
