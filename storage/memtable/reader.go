// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Reader returns a tsdb.BlockReader over the samples in the closed range [mint, maxt], for use by
// TSDB's queriers and compactors. It reads the current state of each series, so use a View to read
// several series beside the writer.
func (t *Table) Reader(mint, maxt int64) tsdb.BlockReader { return &reader{t, mint, maxt, nil} }

type reader struct {
	*Table
	from, to int64
	version  *version // Nil for the current state.
}

func (r *reader) Index() (tsdb.IndexReader, error) { return indexReader{reader: r}, nil }

func (r *reader) Chunks() (tsdb.ChunkReader, error) { return chunkReader{}, nil }

func (r *reader) Tombstones() (tombstones.Reader, error) { return tombstones.NewMemTombstones(), nil }

func (r *reader) Meta() tsdb.BlockMeta { return tsdb.BlockMeta{MinTime: r.from, MaxTime: r.to} }

func (*reader) Size() int64 { return 0 }

// chunkReader returns the chunk that indexReader.Series stored in the chunks.Meta.
type chunkReader struct{}

func (chunkReader) Close() error { return nil }

func (chunkReader) ChunkOrIterable(m chunks.Meta) (chunkenc.Chunk, chunkenc.Iterable, error) {
	if c, ok := m.Chunk.(*mergedChunk); ok {
		return nil, c, nil
	}
	return m.Chunk, nil, nil
}

func (x indexReader) Series(ref storage.SeriesRef, b *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if ref == 0 || int(ref) > x.numSeries() {
		return storage.ErrNotFound
	}
	s := x.at(ref)
	b.Assign(s.labels)
	if metas == nil {
		return nil
	}
	*metas = (*metas)[:0]
	until := x.version.maxTime(ref, s)
	if x.newest && until == s.maxt && s.newestIsInline() && x.from <= until && until <= x.to {
		*metas = append(*metas, chunks.Meta{
			Chunk:   x.buffers.singleSample(until, math.Float64frombits(s.value)),
			MinTime: until,
			MaxTime: until,
		})
		return nil
	}
	// Older samples than the last one at or before this time are not needed.
	needed := x.from
	if x.newest && s.ooo == nil {
		needed = max(needed, min(x.to, until))
	}
	if x.tails && s.ooo == nil && until == s.maxt && x.from <= until {
		if tail, ok := s.tail(needed); ok {
			*metas = append(*metas, chunks.Meta{Chunk: x.buffers.copyTail(tail), MinTime: s.mint(), MaxTime: until})
			return nil
		}
	}
	if s.n == 0 || needed < s.mint() {
		for _, c := range s.extraOrZero().full {
			if err := x.add(c, until, metas); err != nil {
				return err
			}
		}
	}
	if s.n > 0 && x.from <= s.maxt && s.mint() <= min(x.to, until) {
		if err := x.add(x.buffers.copyOpenChunk(&s.run), until, metas); err != nil {
			return err
		}
	}
	if s.ooo != nil {
		return x.mergeOOO(s.ooo, metas)
	}
	return nil
}

// add appends c to metas, truncated after the timestamp until, if it overlaps the reader's range.
func (x indexReader) add(c chunk, until int64, metas *[]chunks.Meta) error {
	maxt := min(c.maxt, until)
	if c.mint > min(x.to, maxt) || maxt < x.from {
		return nil
	}
	open, err := x.buffers.open(c)
	if maxt < c.maxt {
		open = &truncatedChunk{open, maxt}
	}
	*metas = append(*metas, chunks.Meta{Chunk: open, MinTime: c.mint, MaxTime: maxt})
	return err
}

// mergeOOO replaces metas with a single Meta that merges them with the out-of-order samples. It
// does nothing if there are no out-of-order samples in the reader's range.
func (x indexReader) mergeOOO(l *outOfOrder, metas *[]chunks.Meta) error {
	var all []chunks.Meta
	var buf [4]chunkPrefix
	late := x.version.outOfOrderChunks(l, buf[:])
	for i, c := range late {
		if c.maxt < x.from || x.to < c.mint {
			continue
		}
		if i == len(late)-1 { // It may be the open chunk, which later appends modify.
			c.data = slices.Clone(c.data)
			setSamples(c.data, c.n)
		}
		if err := x.add(c.chunk, c.maxt, &all); err != nil {
			return err
		}
	}
	if len(all) == 0 {
		return nil
	}
	m := &mergedChunk{parts: append(all, *metas...)}
	out := chunks.Meta{Chunk: m, MinTime: math.MaxInt64, MaxTime: math.MinInt64}
	for _, c := range m.parts {
		out.MinTime, out.MaxTime = min(out.MinTime, c.MinTime), max(out.MaxTime, c.MaxTime)
	}
	*metas = append((*metas)[:0], out)
	return nil
}

// truncatedChunk hides the samples of a chunk that are newer than until.
type truncatedChunk struct {
	chunkenc.Chunk
	until int64
}

func (c *truncatedChunk) Iterator(it chunkenc.Iterator) chunkenc.Iterator {
	if e, ok := it.(*truncatedIterator); ok {
		it = e.Iterator
	}
	return &truncatedIterator{c.Chunk.Iterator(it), c.until}
}

// truncatedIterator stops after the timestamp until.
type truncatedIterator struct {
	chunkenc.Iterator
	until int64
}

func (e *truncatedIterator) Next() chunkenc.ValueType { return e.at(e.Iterator.Next()) }

func (e *truncatedIterator) Seek(t int64) chunkenc.ValueType { return e.at(e.Iterator.Seek(t)) }

func (e *truncatedIterator) at(v chunkenc.ValueType) chunkenc.ValueType {
	if v != chunkenc.ValNone && e.AtT() > e.until {
		return chunkenc.ValNone
	}
	return v
}

// mergedChunk is a chunkenc.Iterable over parts of a series that may overlap.
type mergedChunk struct {
	chunkenc.Chunk // Always nil. Embedded so that a mergedChunk fits into chunks.Meta.
	parts          []chunks.Meta
}

var _ seriesutil.MergedChunk = (*mergedChunk)(nil)

// Parts lets queries use their own decoders, and remote read pass chunks through.
func (m *mergedChunk) Parts() []chunks.Meta { return m.parts }

func (m *mergedChunk) Iterator(it chunkenc.Iterator) chunkenc.Iterator {
	all := make([]chunkenc.Iterator, len(m.parts))
	for i, p := range m.parts {
		all[i] = p.Chunk.Iterator(nil)
	}
	return storage.ChainSampleIteratorFromIterators(it, all)
}
