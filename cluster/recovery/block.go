// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package recovery

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// chunkLoss describes the corrupt chunks of a block.
type chunkLoss struct {
	span          tombstones.Intervals // One range that contains them all, or nil.
	chunks, total int
}

// isIsolated reports whether nearly all chunks of the block are intact.
func (l chunkLoss) isIsolated() bool {
	return l.chunks > 0 && l.chunks <= max(1, l.total/20) && l.chunks < l.total
}

// salvageBlock rewrites a block without its corrupt chunks, and describes those chunks. It relies
// on TSDB's own checksums, which cover all parts of a block that a rewrite reads.
func (d *DataDir) salvageBlock(ctx context.Context, b block) (_ block, lost chunkLoss, _ error) {
	for _, f := range b.Files.Files {
		// A block without its tombstones would bring deleted samples back.
		if f.Path == tombstones.TombstonesFilename && b.Tombstoned() {
			if err := f.CheckFile(b.dir); err != nil {
				return b, lost, err
			}
		}
	}
	dead, err := readTombstones(b.dir)
	if err != nil {
		return b, lost, err
	}
	dir, err := os.MkdirTemp(d.scratch, "block")
	if err != nil {
		return b, lost, err
	}
	opened, err := openWithNewMeta(b, dir)
	if err != nil {
		return b, lost, err
	}
	defer opened.Close()
	if lost, err = hideCorruptChunks(ctx, opened, dead); err != nil {
		return b, lost, err
	}
	_, metaErr := blocks.ReadMeta(b.dir)
	if lost.chunks == 0 && metaErr == nil && len(b.Files.Files) == 0 { // Only the manifest is lost, so save the disk space.
		b.Files, err = blocks.Sum(b.dir, b.Files)
		return b, lost, err
	}
	dir = filepath.Join(dir, "rewritten")
	xor := func() chunkenc.Encoding { return chunkenc.EncXOR }
	folder, err := blocks.OpenFolder(dir, tsdb.NewCompactorMetrics(nil), d.logger, func() {}, xor, func(*blocks.Block) {})
	if err != nil {
		return b, lost, err
	}
	defer folder.Close()
	meta := tsdb.BlockMeta{MinTime: opened.MinTime(), MaxTime: opened.MaxTime()}
	f, err := folder.Write(ctx, dir, meta, opened.Size(), withTombstones{opened, dead})
	if err == nil && len(f.Files) == 0 {
		err = errNoSamples
	}
	f.Pos = b.Pos
	return block{f, f.Dir(dir)}, lost, err
}

// withTombstones replaces the tombstones of a block.
type withTombstones struct {
	*blockfile.Block
	dead tombstones.Reader
}

func (b withTombstones) Tombstones() (tombstones.Reader, error) { return b.dead, nil }

// openWithNewMeta opens the index and chunks of b through the empty directory dir. It prefers the
// manifest to meta.json, which has no checksum of its own.
func openWithNewMeta(b block, dir string) (_ *blockfile.Block, err error) {
	meta := tsdb.BlockMeta{ULID: b.ULID, MinTime: b.MinTime, MaxTime: b.MaxTime}
	if timeRange(b.Files) == allTime {
		if meta, err = blocks.ReadMeta(b.dir); err != nil {
			return nil, err
		}
	}
	if err := blocks.WriteMeta(dir, meta); err != nil {
		return nil, err
	}
	if err := os.Mkdir(filepath.Join(dir, "chunks"), 0o755); err != nil {
		return nil, err
	}
	// TSDB numbers the segments by their order, so after a missing one it would read wrong chunks.
	names := []string{"index"}
	for {
		segment := fmt.Sprintf("chunks/%06d", len(names))
		if _, err := os.Stat(filepath.Join(b.dir, segment)); isLoss(err) {
			break
		} else if err != nil {
			return nil, err
		}
		names = append(names, segment)
	}
	for _, name := range names {
		if err := os.Symlink(filepath.Join(b.dir, name), filepath.Join(dir, name)); err != nil {
			return nil, err
		}
	}
	return blockfile.Open(dir)
}

// hideCorruptChunks adds a tombstone to dead for each unreadable chunk, so that a rewrite skips it.
func hideCorruptChunks(ctx context.Context, b *blockfile.Block, dead *blocks.Tombstones) (lost chunkLoss, _ error) {
	ir, err := b.Index()
	if err != nil {
		return lost, err
	}
	defer ir.Close()
	cr, err := b.Chunks()
	if err != nil {
		return lost, err
	}
	defer cr.Close()
	name, value := index.AllPostingsKey()
	p, err := ir.Postings(ctx, name, value)
	if err != nil {
		return lost, err
	}
	var builder labels.ScratchBuilder
	var metas []chunks.Meta
	span := tombstones.Interval{Mint: allTime.Maxt, Maxt: allTime.Mint}
	for p.Next() {
		if err := cmp.Or(ctx.Err(), ir.Series(p.At(), &builder, &metas)); err != nil {
			return lost, err
		}
		lost.total += len(metas)
		for _, m := range metas {
			if _, _, err := cr.ChunkOrIterable(m); err != nil {
				dead.AddInterval(p.At(), tombstones.Interval{Mint: m.MinTime, Maxt: m.MaxTime})
				span = tombstones.Interval{Mint: min(span.Mint, m.MinTime), Maxt: max(span.Maxt, m.MaxTime)}
				lost.span = tombstones.Intervals{span}
				lost.chunks++
			}
		}
	}
	return lost, p.Err()
}
