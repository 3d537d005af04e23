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
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// ErrImport marks a block that cannot be imported.
var ErrImport = errors.New("block cannot be imported")

// Prepared is a block that may be imported.
type Prepared struct {
	blocks.Files
	Series, Samples uint64
}

// PrepareImport makes in the directory dst a block of our own with the samples of
// the foreign one in the directory src, which may be changed. All of it is read.
// ErrImport tells of a wrong checksum or order, of what an append could not have
// written, and of samples newer than maxTime (milliseconds). The result has a name
// that nobody else uses, no tombstones, and is on disk, but for the names in dst. Not
// for the applier's goroutine.
//
// A trusted block comes from a server on this machine. Its samples are not decoded, and
// its files are hard-linked if they can stay as they are.
func (d *disk) PrepareImport(ctx context.Context, src, dst string, maxTime int64, trusted bool) (Prepared, error) {
	p, err := d.prepareImport(ctx, src, dst, maxTime, trusted)
	if errors.Is(err, errNewer) {
		if err = Reencode(ctx, src, false); err == nil {
			p, err = d.prepareImport(ctx, src, dst, maxTime, false)
		}
	}
	return p, err
}

func (d *disk) prepareImport(ctx context.Context, src, dst string, maxTime int64, trusted bool) (Prepared, error) {
	m, err := blocks.ReadMeta(src)
	if err != nil {
		return Prepared{}, fmt.Errorf("%w: %w", ErrImport, err)
	}
	if err := withBlock(src, labelsFit); err != nil {
		return Prepared{}, fmt.Errorf("%w: %s: %w", ErrImport, m.ULID, err)
	}
	if trusted {
		if p, err := d.linkTrusted(ctx, src, dst, maxTime); err == nil {
			return p, nil
		}
	}
	// Written anew, for then the index is one that we made, without what others
	// may have left out of theirs or put into it. The bytes of chunks are copied.
	var made blocks.Files
	err = withBlock(src, func(b *tsdb.Block) (err error) {
		made, err = d.files.Write(ctx, dst, tsdb.BlockMeta{MinTime: b.MinTime(), MaxTime: b.MaxTime()}, b.Size(), b)
		return err
	})
	switch {
	case ctx.Err() != nil:
		return Prepared{}, ctx.Err()
	case err != nil:
		return Prepared{}, fmt.Errorf("%w: %s: %w", ErrImport, m.ULID, err)
	case len(made.Files) == 0:
		return Prepared{}, fmt.Errorf("%w: %s holds no samples", ErrImport, m.ULID)
	}
	dir := made.Dir(dst)
	c := checker{ctx: ctx, readable: d.readable, maxTime: maxTime, mint: math.MaxInt64, maxt: math.MinInt64}
	if err := withBlock(dir, c.block); err != nil {
		err = errors.Join(err, os.RemoveAll(dir))
		if ctx.Err() != nil {
			return Prepared{}, ctx.Err()
		}
		return Prepared{}, fmt.Errorf("%w: %s: %w", ErrImport, m.ULID, err)
	}
	out := Prepared{Series: c.nSeries, Samples: c.nSamples}
	out.Files, err = adopt(dir, made, c.mint, c.maxt)
	return out, err
}

// errChanged: files with deleted samples cannot stay as they are.
var errChanged = errors.New("samples are deleted of the block")

func (d *disk) linkTrusted(ctx context.Context, src, dst string, maxTime int64) (out Prepared, err error) {
	c := checker{ctx: ctx, readable: d.readable, maxTime: maxTime, trusting: true, mint: math.MaxInt64, maxt: math.MinInt64}
	err = withBlock(src, func(b *tsdb.Block) error {
		if b.Meta().Stats.NumTombstones > 0 {
			return errChanged
		}
		return c.block(b)
	})
	if err != nil {
		return out, err
	}
	made, err := blocks.Sum(src, blocks.Files{ULID: ulid.Make()})
	if err != nil {
		return out, err
	}
	dir := made.Dir(dst)
	if made, err = made.Link(src, dst, nil); err != nil {
		return out, errors.Join(err, os.RemoveAll(dir))
	}
	out = Prepared{Series: c.nSeries, Samples: c.nSamples}
	out.Files, err = adopt(dir, made, c.mint, c.maxt)
	return out, err
}

// adopt gives the block in dir the bounds that its samples have.
func adopt(dir string, f blocks.Files, mint, maxt int64) (blocks.Files, error) {
	m, err := blocks.ReadMeta(dir)
	if err != nil {
		return f, err
	}
	m.ULID, m.MinTime, m.MaxTime = f.ULID, mint, maxt+1
	m.Compaction = tsdb.BlockMetaCompaction{Level: 1, Sources: []ulid.ULID{m.ULID}}
	if err := blocks.WriteMeta(dir, m); err != nil {
		return f, err
	}
	if err := durable.SyncTree(dir); err != nil {
		return f, err
	}
	return f.Noted(dir)
}

// checker looks at every sample of a block, or, trusting, at every chunk.
type checker struct {
	ctx               context.Context
	readable          func(chunkenc.Encoding) bool
	maxTime           int64 // that a sample may have
	trusting          bool
	last              labels.Labels
	mint, maxt        int64
	nSeries, nSamples uint64
}

func (c *checker) block(b *tsdb.Block) error {
	return eachSeries(b, func(x blockSeries) error {
		if c.nSeries > 0 && labels.Compare(c.last, x.labels) >= 0 {
			return fmt.Errorf("series %s comes after %s", x.labels, c.last)
		}
		c.last = x.labels
		c.nSeries++
		err := c.ctx.Err()
		if err == nil && !Storable(x.labels) {
			err = errors.New("labels that cannot be stored")
		}
		if err == nil {
			err = c.samples(x)
		}
		if err != nil {
			return fmt.Errorf("series %s: %w", x.labels, err)
		}
		return nil
	})
}

func (c *checker) samples(x blockSeries) error {
	last := int64(math.MinInt64)
	var it chunkenc.Iterator
	for _, m := range x.chunks {
		chk, err := x.open(m)
		if err != nil {
			return err
		}
		switch e := chk.Encoding(); {
		case !chunkenc.IsValidEncoding(e):
			return fmt.Errorf("chunk encoding %s is not one that can be stored", e)
		case !c.readable(e):
			return errNewer
		}
		if c.trusting {
			if m.MinTime <= last || m.MaxTime > c.maxTime {
				return fmt.Errorf("chunk from %d to %d comes after %d", m.MinTime, m.MaxTime, last)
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
				return fmt.Errorf("sample at %d comes after the one at %d", t, last)
			}
			if first && t != m.MinTime {
				return fmt.Errorf("chunk begins at %d, the index says %d", t, m.MinTime)
			}
			last, first = t, false
			switch {
			case !SampleAt(it, vt).Valid():
				return fmt.Errorf("sample at %d: invalid timestamp or histogram", t)
			case t > c.maxTime:
				return fmt.Errorf("sample at %d: timestamp in the future", t)
			}
			c.nSamples++
		}
		if err := it.Err(); err != nil {
			return err
		}
		if first || last != m.MaxTime {
			return fmt.Errorf("chunk ends at %d, the index says %d", last, m.MaxTime)
		}
		c.mint, c.maxt = min(c.mint, m.MinTime), max(c.maxt, m.MaxTime)
	}
	return nil
}

// blockSeries is one series of a block.
type blockSeries struct {
	ref    storage.SeriesRef
	labels labels.Labels
	chunks []chunks.Meta // in order of time, at least one
	reader tsdb.ChunkReader
}

// eachSeries calls f for each series of the block, in the order of their labels.
// Tombstones are not looked at. The labels may be kept, the rest not.
func eachSeries(b *tsdb.Block, f func(blockSeries) error) error {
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
		err = errors.New("a chunk of a block is none")
	}
	return c, err
}
