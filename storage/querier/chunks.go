// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"cmp"
	"context"
	"slices"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// ToChunks returns the samples of set as chunks. It encodes them again, so that all nodes return the
// same chunks, unless ctx has the flag seriesutil.StoredChunks.
func ToChunks(ctx context.Context, set storage.SeriesSet) storage.ChunkSeriesSet {
	if seriesutil.FlagsOf(ctx).Has(seriesutil.StoredChunks) {
		return storedChunkSet{set}
	}
	return storage.NewSeriesSetToChunkSet(set)
}

type storedChunkSet struct{ storage.SeriesSet }

// At implements storage.ChunkSeriesSet.
func (s storedChunkSet) At() storage.ChunkSeries {
	switch x := s.SeriesSet.At().(type) {
	case *series:
		return storedChunkSeries{x, []*series{x}}
	case *overlappingSeries:
		return storedChunkSeries{x, x.runs}
	default:
		return storage.NewSeriesToChunkEncoder(x)
	}
}

type storedChunkSeries struct {
	storage.Series
	runs []*series
}

// Iterator implements storage.ChunkSeries.
func (s storedChunkSeries) Iterator(it chunks.Iterator) chunks.Iterator {
	c, ok := it.(*storedChunkIterator)
	if !ok {
		c = &storedChunkIterator{}
	}
	c.samples, c.trim = s.Series.Iterator(c.samples), s.runs[0].trim
	c.stored, c.next, c.encoded, c.err = c.stored[:0], 0, nil, nil
	for _, run := range s.runs {
		c.list(run)
	}
	slices.SortFunc(c.stored, func(a, b storedChunk) int { return cmp.Compare(a.MinTime, b.MinTime) })
	return c
}

type storedChunk struct {
	chunks.Meta
	source  *Source
	visible bool // Whether all samples are in the range, and none is deleted or expired.
}

// storedChunkIterator passes through each chunk that is wholly visible and overlaps no other. For the
// time ranges of the other chunks, it encodes the samples that a query would see.
type storedChunkIterator struct {
	trim    *trimSet
	samples chunkenc.Iterator
	stored  []storedChunk   // Sorted by MinTime.
	next    int             // Index into stored.
	encoded chunks.Iterator // The chunks to return before stored[next]. May be nil.
	cur     chunks.Meta
	err     error
	scratch iterator
}

// list appends the chunks of run to c.stored, without reading them.
func (c *storedChunkIterator) list(run *series) {
	i := run.iterator(&c.scratch)
	for len(i.parts) > 0 && c.err == nil {
		i.openPart()
		c.err = i.Err()
		metas := i.chunks
		if len(metas) == 1 {
			if merged, ok := metas[0].Chunk.(seriesutil.MergedChunk); ok {
				metas = merged.Parts()
			}
		}
		for _, m := range metas {
			inRange := c.trim.mint <= m.MinTime && m.MaxTime <= c.trim.maxt
			deleted := slices.ContainsFunc(i.deletedIntervals, func(d tombstones.Interval) bool {
				return m.OverlapsClosedInterval(d.Mint, d.Maxt)
			})
			c.stored = append(c.stored, storedChunk{m, i.set.source, inRange && !deleted})
		}
	}
}

// Next implements chunks.Iterator.
func (c *storedChunkIterator) Next() bool {
	for c.err == nil {
		if c.encoded != nil {
			if c.encoded.Next() {
				c.cur = c.encoded.At()
				return true
			}
			c.err, c.encoded = c.encoded.Err(), nil
			continue
		}
		if c.next == len(c.stored) {
			return false
		}
		first := c.stored[c.next]
		end, overlaps := first.MaxTime, false
		for c.next++; c.next < len(c.stored) && c.stored[c.next].MinTime <= end; c.next++ {
			end, overlaps = max(end, c.stored[c.next].MaxTime), true
		}
		if first.visible && !overlaps && c.read(first) {
			return true
		}
		samples := func(chunkenc.Iterator) chunkenc.Iterator {
			return &boundedIterator{Iterator: c.samples, from: first.MinTime, to: end}
		}
		c.encoded = storage.NewSeriesToChunkEncoder(&storage.SeriesEntry{SampleIteratorFn: samples}).Iterator(nil)
	}
	return false
}

// read makes s the current chunk. It returns false on error, or if s hides some of its samples,
// as a memtable does with those of later commits.
func (c *storedChunkIterator) read(s storedChunk) bool {
	chunk, _, err := s.source.Chunks.ChunkOrIterable(s.Meta)
	switch chunk.(type) {
	case *chunkenc.HistogramChunk, *chunkenc.FloatHistogramChunk:
		chunk, err = withoutResetHeader(chunk)
	case *chunkenc.XORChunk, *chunkenc.XOR2Chunk, *chunkenc.HistogramSTChunk, *chunkenc.FloatHistogramSTChunk:
	default:
		chunk = nil
	}
	c.cur, c.err = chunks.Meta{Chunk: chunk, MinTime: s.MinTime, MaxTime: s.MaxTime}, c.trim.onError(err)
	return chunk != nil && err == nil
}

// withoutResetHeader returns a histogram chunk that does not say whether it starts with a counter
// reset. Older clients trust that header, but a delete or a late sample may have outdated it.
func withoutResetHeader(c chunkenc.Chunk) (chunkenc.Chunk, error) {
	const headerByte = 2
	header := chunkenc.CounterResetHeader(c.Bytes()[headerByte] & chunkenc.CounterResetHeaderMask)
	if header == chunkenc.UnknownCounterReset || header == chunkenc.GaugeType {
		return c, nil
	}
	data := slices.Clone(c.Bytes())
	data[headerByte] &^= chunkenc.CounterResetHeaderMask
	return chunkenc.FromData(c.Encoding(), data)
}

// At implements chunks.Iterator.
func (c *storedChunkIterator) At() chunks.Meta { return c.cur }

// Err implements chunks.Iterator.
func (c *storedChunkIterator) Err() error { return c.err }

// boundedIterator limits Next to a closed range. The underlying iterator can then seek to a later one.
type boundedIterator struct {
	chunkenc.Iterator
	from, to int64
	started  bool
}

// Next implements chunkenc.Iterator.
func (b *boundedIterator) Next() (vt chunkenc.ValueType) {
	if b.started {
		vt = b.Iterator.Next()
	} else {
		b.started, vt = true, b.Seek(b.from)
	}
	if vt != chunkenc.ValNone && b.AtT() > b.to {
		return chunkenc.ValNone
	}
	return vt
}
