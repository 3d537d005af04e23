// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

// ErrImport is wrapped by the errors returned for a block that cannot be imported.
var ErrImport = errors.New("block cannot be imported")

// ErrNoSamples is wrapped together with ErrImport if a block is intact, but all of its samples are
// deleted.
var ErrNoSamples = errors.New("has no samples")

// Prepared describes a validated block that is ready for Import.
type Prepared struct {
	blocks.Files
	Series, Samples uint64
}

// PrepareImport validates the foreign block in the directory src and writes its samples to a new
// block in the directory dst. It reads the whole block. It returns an ErrImport
// for a checksum mismatch, for series or samples that are out of order, for data that an append
// would have rejected, and for samples newer than maxTime (in milliseconds).
//
// The new block has a fresh ULID and no tombstones. Its files are synced, but the directory dst is
// not. PrepareImport must not be called from the apply goroutine.
//
// Set trusted for a block that was written by a server on this machine. Only its histograms are
// decoded, and its files are hard-linked if they need no changes.
func (s *storeState) PrepareImport(ctx context.Context, src, dst string, maxTime int64, trusted bool) (Prepared, error) {
	m, err := blocks.ReadMeta(src)
	if err != nil {
		return Prepared{}, fmt.Errorf("%w: %w", ErrImport, err)
	}
	if err := withBlock(src, checkLabelSizes); err != nil {
		return Prepared{}, fmt.Errorf("%w: %s: %w", ErrImport, m.ULID, err)
	}
	if trusted {
		p, err := s.linkTrusted(ctx, src, dst, maxTime)
		if err == nil {
			return p, nil
		}
		if errors.Is(err, ErrInvalidHistogram) {
			return Prepared{}, fmt.Errorf("%w: %s: %w", ErrImport, m.ULID, err)
		}
	}
	// Rewrite the block so that we build the index ourselves and do not depend on what another
	// writer included or omitted. Chunks are copied byte for byte.
	size := durable.Size(src)
	space, err := s.disk.Reserve(diskbudget.Import, size)
	if err != nil {
		return Prepared{}, err
	}
	defer space.Release()
	// Tracking walks all blocks that are already in dst, which costs more than writing a small one.
	const minTrackedBytes = 1 << 20
	if size >= minTrackedBytes {
		space.Track(dst)
	}
	var written blocks.Files
	err = withBlock(src, func(b *blockfile.Block) (err error) {
		// Keep any samples outside the time range in meta.json, as a linked block does.
		written, err = s.folder.Write(ctx, dst, tsdb.BlockMeta{MinTime: math.MinInt64, MaxTime: math.MaxInt64}, b.Size(), b)
		return err
	})
	switch {
	case ctx.Err() != nil:
		return Prepared{}, ctx.Err()
	case err != nil:
		return Prepared{}, fmt.Errorf("%w: %s: %w", ErrImport, m.ULID, err)
	case len(written.Files) == 0:
		return Prepared{}, fmt.Errorf("%w: %s %w", ErrImport, m.ULID, ErrNoSamples)
	}
	dir := written.Dir(dst)
	c := blockChecker{ctx: ctx, maxTime: maxTime, mint: math.MaxInt64, maxt: math.MinInt64}
	if err := withBlock(dir, c.checkBlock); err != nil {
		err = errors.Join(err, os.RemoveAll(dir))
		if ctx.Err() != nil {
			return Prepared{}, ctx.Err()
		}
		return Prepared{}, fmt.Errorf("%w: %s: %w", ErrImport, m.ULID, err)
	}
	out := Prepared{Series: c.nSeries, Samples: c.nSamples}
	out.Files, err = finalizeMeta(dir, written, c.mint, c.maxt)
	return out, err
}

// errHasTombstones means that a block has deleted samples, so it must be rewritten and not linked.
var errHasTombstones = errors.New("block has tombstones")

// linkTrusted validates the chunk metadata of a trusted block and hard-links it into dst.
func (s *storeState) linkTrusted(ctx context.Context, src, dst string, maxTime int64) (out Prepared, err error) {
	c := blockChecker{ctx: ctx, maxTime: maxTime, trusted: true, mint: math.MaxInt64, maxt: math.MinInt64}
	err = withBlock(src, func(b *blockfile.Block) error {
		// Not every writer of tombstones counts them in meta.json.
		tombs, err := blocks.ReadTombstones(src)
		if err != nil {
			return err
		}
		if tombs.N > 0 {
			return errHasTombstones
		}
		index, err := b.OpenIndex()
		if err != nil {
			return err
		}
		defer index.Close()
		// Every node would get a corrupt list with a matching file checksum, so no scrub would find it.
		if err := index.VerifyPostings(ctx); err != nil {
			return err
		}
		return c.checkBlock(b)
	})
	if err != nil {
		return out, err
	}
	written, err := blocks.SumContext(ctx, src, blocks.Files{ULID: ulid.Make()})
	if err != nil {
		return out, err
	}
	dir := written.Dir(dst)
	if written, err = written.Link(src, dst, nil); err != nil {
		return out, errors.Join(err, os.RemoveAll(dir))
	}
	out = Prepared{Series: c.nSeries, Samples: c.nSamples}
	out.Files, err = finalizeMeta(dir, written, c.mint, c.maxt)
	return out, err
}

// finalizeMeta rewrites the meta.json in dir with the block's new ULID and the actual time range of
// its samples, and syncs the block.
func finalizeMeta(dir string, f blocks.Files, mint, maxt int64) (blocks.Files, error) {
	m, err := blocks.ReadMeta(dir)
	if err != nil {
		return f, err
	}
	m.ULID, m.MinTime, m.MaxTime = f.ULID, mint, maxt+1
	m.Compaction = tsdb.BlockMetaCompaction{Level: 1, Sources: []ulid.ULID{m.ULID}}
	if err := blocks.WriteMeta(dir, m); err != nil {
		return f, err
	}
	// Hard-linked files may have been copied to this machine just now, without a sync.
	if err := durable.SyncTree(dir); err != nil {
		return f, err
	}
	return f.RefreshMeta(dir)
}

// blockChecker validates every sample of a block, or only its chunks and histograms if trusted is set.
type blockChecker struct {
	ctx               context.Context
	maxTime           int64 // Highest allowed timestamp.
	trusted           bool
	last              labels.Labels
	mint, maxt        int64
	nSeries, nSamples uint64
}

func (c *blockChecker) checkBlock(b *blockfile.Block) error {
	return eachSeries(b, func(x blockSeries) error {
		if c.nSeries > 0 && labels.Compare(c.last, x.labels) >= 0 {
			return fmt.Errorf("series are out of order: %s follows %s", x.labels, c.last)
		}
		c.last = x.labels
		c.nSeries++
		err := progress.Advance(c.ctx)
		if err == nil && !Storable(x.labels) {
			err = errors.New("invalid label set")
		}
		if err == nil {
			err = c.checkSamples(x)
		}
		if err != nil {
			return fmt.Errorf("series %s: %w", x.labels, err)
		}
		return nil
	})
}

func (c *blockChecker) checkSamples(x blockSeries) error {
	last := int64(math.MinInt64)
	var it chunkenc.Iterator
	for _, m := range x.chunks {
		chk, err := x.open(m)
		if err != nil {
			return err
		}
		if !chunkenc.IsValidEncoding(chk.Encoding()) {
			return fmt.Errorf("unsupported chunk encoding %s", chk.Encoding())
		}
		if c.trusted {
			if m.MinTime <= last || m.MaxTime > c.maxTime {
				return fmt.Errorf("chunk from %d to %d is in the future or overlaps the previous chunk, which ends at %d",
					m.MinTime, m.MaxTime, last)
			}
			if err := eachInvalidHistogram(chk, func(_ int64, cause error) error { return cause }); err != nil {
				return err
			}
			last = m.MaxTime
			c.nSamples += uint64(chk.NumSamples())
			c.mint, c.maxt = min(c.mint, m.MinTime), max(c.maxt, m.MaxTime)
			continue
		}
		first := true
		it = chk.Iterator(it)
		for vt := it.Next(); vt != chunkenc.ValNone; vt = it.Next() {
			t := it.AtT()
			if t <= last && (last != math.MinInt64 || t < last) {
				return fmt.Errorf("samples are out of order: timestamp %d follows %d", t, last)
			}
			if first && t != m.MinTime {
				return fmt.Errorf("chunk starts at %d, but the index says %d", t, m.MinTime)
			}
			last, first = t, false
			switch {
			case !ValidTime(t):
				return fmt.Errorf("sample at %d: invalid timestamp", t)
			case t > c.maxTime:
				return fmt.Errorf("sample at %d: timestamp in the future", t)
			}
			if err := checkHistogram(SampleAt(it, vt)); err != nil {
				return err
			}
			c.nSamples++
		}
		if err := it.Err(); err != nil {
			return err
		}
		if first || last != m.MaxTime {
			return fmt.Errorf("chunk ends at %d, but the index says %d", last, m.MaxTime)
		}
		c.mint, c.maxt = min(c.mint, m.MinTime), max(c.maxt, m.MaxTime)
	}
	return nil
}
