// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retentionpreview

import (
	"context"
	"errors"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// typicalSampleBytes stands in for the size of a sample that is not compressed yet.
const typicalSampleBytes = 2

// eachSeries calls visit for the series of a source to which one of the deletes applies.
func eachSeries(ctx context.Context, s *querier.Source, dels []storage.Deletion, visit func(series) error) error {
	if len(dels) == 0 {
		return nil
	}
	return visitSeries(ctx, s, postingsOf(ctx, s, dels...), visit)
}

func postingsOf(ctx context.Context, s *querier.Source, dels ...storage.Deletion) index.Postings {
	var matching []index.Postings
	for _, d := range dels {
		matching = append(matching, d.Postings(ctx, s.Index))
	}
	return index.Merge(ctx, matching...)
}

// visitSeries calls visit for the given series of a source.
func visitSeries(ctx context.Context, s *querier.Source, p index.Postings, visit func(series) error) error {
	tracker := progress.From(ctx)
	if s.Ahead != nil {
		p = s.Ahead(p, false)
	}
	var b labels.ScratchBuilder
	var metas []chunks.Meta
	for p.Next() {
		if err := errors.Join(s.Index.Series(p.At(), &b, &metas), ctx.Err()); err != nil {
			return err
		}
		if err := visit(series{p.At(), b.Labels(), metas}); err != nil {
			return err
		}
		tracker.Tick()
	}
	return p.Err()
}

// series is an entry in the index of a source.
type series struct {
	ref    promstorage.SeriesRef
	labels labels.Labels
	chunks []chunks.Meta
}

// extent describes some of the samples of a series.
type extent struct {
	found   bool
	oldest  int64
	newest  int64
	bytes   int64
	samples float64
}

// sizer measures the series of one source, which must be visited in the order of their refs.
type sizer struct {
	source *querier.Source
	// toDecode is how many more chunks are decoded to count their samples. The samples of the others
	// are extrapolated from their size.
	toDecode                     int
	decodedBytes, decodedSamples int

	all  index.Postings // All series of a block. Nil until it is needed.
	b    labels.ScratchBuilder
	next []chunks.Meta
}

// measure describes the samples of a series in [from, to) that the source has not deleted. Unless it
// decodes a chunk, it assumes that the samples are evenly spaced.
func (z *sizer) measure(ctx context.Context, s series, from, to int64) (x extent, err error) {
	var deleted tombstones.Intervals
	if z.source.Gone != nil {
		if deleted, err = z.source.Gone(s.ref, s.labels); err != nil {
			return x, err
		}
	}
	for i, m := range s.chunks {
		first, end := max(m.MinTime, from), min(m.MaxTime+1, to)
		if first >= end {
			continue
		}
		span := end - first
		for _, h := range deleted {
			span -= max(0, min(h.Maxt, end-1)+1-max(h.Mint, first))
		}
		if span <= 0 {
			continue
		}
		size, err := z.size(ctx, s.ref, s.chunks[i:])
		if err != nil {
			return x, err
		}
		bytes := float64(size) * float64(span) / float64(m.MaxTime+1-m.MinTime)
		samples := bytes * float64(z.decodedSamples) / float64(max(z.decodedBytes, 1))
		if z.toDecode > 0 {
			if samples, err = z.decode(m, size, first, end, deleted); err != nil {
				return x, err
			} else if samples == 0 {
				continue
			}
		}
		if size == 0 {
			bytes = samples * typicalSampleBytes
		}
		if !x.found {
			x.found, x.oldest = true, first
		}
		x.newest = end - 1
		x.bytes, x.samples = x.bytes+int64(bytes), x.samples+samples
	}
	return x, nil
}

// decode counts the samples of a chunk of the given size in [from, to), except the deleted ones.
func (z *sizer) decode(m chunks.Meta, size int, from, to int64, deleted tombstones.Intervals) (n float64, _ error) {
	c, samples, err := z.source.Chunks.ChunkOrIterable(m)
	if err != nil {
		return 0, err
	}
	if c != nil {
		samples, z.decodedBytes, z.decodedSamples = c, z.decodedBytes+size, z.decodedSamples+c.NumSamples()
		z.toDecode--
	}
	it := samples.Iterator(nil)
	for it.Next() != chunkenc.ValNone {
		if t := it.AtT(); from <= t && t < to && !slices.ContainsFunc(deleted, func(d tombstones.Interval) bool { return d.InBounds(t) }) {
			n++
		}
	}
	return n, it.Err()
}

// size returns the size of rest[0], where rest are the remaining chunks of the series ref. The
// chunks of a block are stored in the order of the index, so the next one usually reveals the size.
func (z *sizer) size(ctx context.Context, ref promstorage.SeriesRef, rest []chunks.Meta) (int, error) {
	following := rest[1:]
	if z.source.Mapped && len(following) == 0 {
		if err := z.loadNextSeries(ctx, ref); err != nil {
			return 0, err
		}
		following = z.next
	}
	if z.source.Mapped && len(following) > 0 {
		segment, start := chunks.BlockChunkRef(rest[0].Ref).Unpack()
		if nextSegment, end := chunks.BlockChunkRef(following[0].Ref).Unpack(); nextSegment == segment && end > start {
			return end - start, nil
		}
	}
	c, _, err := z.source.Chunks.ChunkOrIterable(rest[0])
	if c == nil || err != nil { // Out-of-order samples in a memtable have no chunk yet.
		return 0, err
	}
	return len(c.Bytes()), nil
}

// loadNextSeries sets z.next to the chunks of the series after ref, if there is one.
func (z *sizer) loadNextSeries(ctx context.Context, ref promstorage.SeriesRef) (err error) {
	if z.all == nil {
		name, value := index.AllPostingsKey()
		if z.all, err = z.source.Index.Postings(ctx, name, value); err != nil {
			return err
		}
	}
	if z.next = slices.Delete(z.next, 0, len(z.next)); !z.all.Seek(ref + 1) {
		return z.all.Err()
	}
	return z.source.Index.Series(z.all.At(), &z.b, &z.next)
}
