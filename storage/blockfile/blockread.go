// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockfile

// The code in blockread*.go reads a time range of a TSDB block or head that may have tombstones.
//
// It works around a defect of TSDB: Intervals.Add panics if the new interval ends at math.MaxInt64,
// and touches an interval other than the first. TSDB's queriers and its compactor add such an
// interval to trim a series, so they panic on a series with two tombstones if the later one reaches
// the end of the range. The readers here never let TSDB trim. They hide the samples outside the
// range with finite tombstones instead.
//
// "make lint" forbids the direct calls in other packages. TestTSDBStillPanics shows when the
// workaround can be removed. Time ranges are closed.

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/tombstones"
)

// endOfTime is the latest end of an interval. It leaves a gap before math.MaxInt64, because TSDB's
// compactor trims a head's open chunk there, and Intervals.Add merges adjacent intervals.
const endOfTime = math.MaxInt64 - 2

// AddInterval is like Intervals.Add, but accepts an open-ended interval, and ignores an empty one.
// It may modify to.
func AddInterval(to tombstones.Intervals, x tombstones.Interval) tombstones.Intervals {
	x.Maxt = min(x.Maxt, endOfTime)
	if x.Mint > x.Maxt {
		return to
	}
	return to.Add(x)
}

// AddTombstones is like MemTombstones.AddInterval, for the intervals that AddInterval accepts.
func AddTombstones(to *tombstones.MemTombstones, ref storage.SeriesRef, intervals ...tombstones.Interval) {
	for _, x := range intervals {
		x.Maxt = min(x.Maxt, endOfTime)
		if x.Mint <= x.Maxt {
			to.AddInterval(ref, x)
		}
	}
}

// within returns b with tombstones for its samples outside [mint, maxt]. All readers use it.
func within(b tsdb.BlockReader, mint, maxt int64) tsdb.BlockReader {
	var outside tombstones.Intervals
	if mint > math.MinInt64 {
		outside = AddInterval(outside, tombstones.Interval{Mint: math.MinInt64, Maxt: mint - 1})
	}
	if maxt < math.MaxInt64 {
		outside = AddInterval(outside, tombstones.Interval{Mint: maxt + 1, Maxt: math.MaxInt64})
	}
	return trimmedBlock{b, slices.Clip(outside)}
}

type trimmedBlock struct {
	tsdb.BlockReader
	outside tombstones.Intervals
}

// Tombstones implements tsdb.BlockReader.
func (b trimmedBlock) Tombstones() (tombstones.Reader, error) {
	r, err := b.BlockReader.Tombstones()
	return trimmingTombstones{r, b.outside}, err
}

type trimmingTombstones struct {
	tombstones.Reader
	outside tombstones.Intervals
}

// Get implements tombstones.Reader.
func (t trimmingTombstones) Get(ref storage.SeriesRef) (tombstones.Intervals, error) {
	deleted, err := t.Reader.Get(ref)
	if len(deleted) == 0 {
		return t.outside, err
	}
	// A head records an empty interval for a series that a delete misses, which breaks the order.
	all := slices.Clone(t.outside)
	for _, x := range deleted {
		all = AddInterval(all, x)
	}
	return all, err
}

// NewQuerier replaces tsdb.NewBlockQuerier.
func NewQuerier(b tsdb.BlockReader, mint, maxt int64) (storage.Querier, error) {
	o, err := open(b, mint, maxt)
	if err != nil {
		return nil, err
	}
	return querier{o}, nil
}

// OpenQuerier is like NewQuerier for the block in dir. Closing the querier also closes the block.
func OpenQuerier(dir string, mint, maxt int64) (storage.Querier, error) {
	b, err := Open(dir)
	if err != nil {
		return nil, err
	}
	q, err := NewQuerier(b, mint, maxt)
	if err != nil {
		return nil, errors.Join(err, b.Close())
	}
	return owningQuerier{q, b}, nil
}

type owningQuerier struct {
	storage.Querier
	block *Block
}

// Close closes the querier first, because closing a block waits for its queriers.
func (q owningQuerier) Close() error { return errors.Join(q.Querier.Close(), q.block.Close()) }

// NewChunkQuerier replaces tsdb.NewBlockChunkQuerier.
func NewChunkQuerier(b tsdb.BlockReader, mint, maxt int64) (storage.ChunkQuerier, error) {
	o, err := open(b, mint, maxt)
	if err != nil {
		return nil, err
	}
	return chunkQuerier{o}, nil
}

// openRange is the common part of the queriers. Each Select creates a TSDB querier of its own,
// because its hints may narrow the range. Those share the readers, which only Close closes.
type openRange struct {
	storage.LabelQuerier
	block      openBlock
	mint, maxt int64
}

func open(b tsdb.BlockReader, mint, maxt int64) (*openRange, error) {
	index, err := b.Index()
	if err != nil {
		return nil, err
	}
	chunks, err := b.Chunks()
	if err != nil {
		return nil, errors.Join(err, index.Close())
	}
	deleted, err := b.Tombstones()
	if err != nil {
		return nil, errors.Join(err, index.Close(), chunks.Close())
	}
	block := openBlock{b, index, chunks, deleted}
	q, err := tsdb.NewBlockQuerier(block, mint, maxt)
	return &openRange{q, block, mint, maxt}, err
}

// selection returns the block and the hints with which TSDB selects the series.
func (o *openRange) selection(hints *storage.SelectHints) (tsdb.BlockReader, *storage.SelectHints) {
	h := storage.SelectHints{Start: o.mint, End: o.maxt}
	if hints != nil {
		h = *hints
		h.Start, h.End = max(h.Start, o.mint), min(h.End, o.maxt)
	}
	if h.DisableTrimming {
		return within(o.block, math.MinInt64, math.MaxInt64), &h
	}
	h.DisableTrimming = true
	return within(o.block, h.Start, h.End), &h
}

// openBlock is a block that returns the same readers to every caller.
type openBlock struct {
	tsdb.BlockReader
	index   tsdb.IndexReader
	chunks  tsdb.ChunkReader
	deleted tombstones.Reader
}

func (b openBlock) Index() (tsdb.IndexReader, error)       { return b.index, nil }
func (b openBlock) Chunks() (tsdb.ChunkReader, error)      { return b.chunks, nil }
func (b openBlock) Tombstones() (tombstones.Reader, error) { return b.deleted, nil }

type querier struct{ *openRange }

// Select implements storage.Querier.
func (q querier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	b, hints := q.selection(hints)
	inner, err := tsdb.NewBlockQuerier(b, hints.Start, hints.End)
	if err != nil {
		return storage.ErrSeriesSet(err)
	}
	return inner.Select(ctx, sorted, hints, ms...)
}

type chunkQuerier struct{ *openRange }

// Select implements storage.ChunkQuerier.
func (q chunkQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	b, hints := q.selection(hints)
	inner, err := tsdb.NewBlockChunkQuerier(b, hints.Start, hints.End)
	if err != nil {
		return storage.ErrChunkSeriesSet(err)
	}
	return inner.Select(ctx, sorted, hints, ms...)
}
