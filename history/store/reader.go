// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// reader is one query's handle on a block.
type reader struct {
	*block
	*openIndex
	ctx        context.Context // canceled when the query finishes
	cancel     context.CancelFunc
	mint, maxt int64
	prefetches sync.WaitGroup // prefetches in flight
	limit      int            // number of series after which the query probably stops, or 0

	aheadMu sync.Mutex   // guards windows, and each readahead and refList of the reader
	windows []*readahead // those that may have pinned pages, least recently extended first
}

// read opens the block for a query. ctx is the context of the query, and opening limits the time to
// open the block.
func (b *block) read(ctx, opening context.Context, mint, maxt int64) (*reader, error) {
	b.budget.readers.Add(1)
	x, err := b.acquire(opening)
	if err != nil {
		b.budget.readers.Add(-1)
		return nil, err
	}
	r := &reader{block: b, openIndex: x, mint: mint, maxt: maxt}
	r.ctx, r.cancel = context.WithCancel(ctx)
	return r, nil
}

func (r *reader) close() {
	defer cpu.Block(r.ctx)()
	r.cancel()
	r.prefetches.Wait()
	for _, w := range r.windows {
		w.releaseBefore(endRef)
	}
	r.budget.readers.Add(-1)
	r.release()
}

// source returns the block as a query source that hides the samples matched by dels.
func (r *reader) source(of bucket.Block, dels bucket.Deletes) *querier.Source {
	c := &chunkReader{ctx: r.ctx}
	for _, o := range r.chunks {
		c.segments = append(c.segments, newWindow(r.cache, o, chunkPages))
	}
	s := &querier.Source{
		Index: &indexReader{r.Index, r}, Chunks: c, MinTime: of.MinTime, MaxTime: of.MaxTime - 1, Mapped: true, Rank: of.Rank(), Ahead: r.prefetchPostings,
	}
	if len(dels) > 0 {
		s.Gone = func(_ storage.SeriesRef, ls labels.Labels) (tombstones.Intervals, error) {
			return dels.Hidden(ls, s.MinTime, s.MaxTime), nil
		}
	}
	return s
}

// indexReader fails once the query is canceled. The index is shared and read without a context, so
// the methods that read postings tell the scheduler that they may wait. Series need not, because its
// entries are prefetched.
type indexReader struct {
	*blockfile.Index
	r *reader
}

var _ tsdb.IndexReader = &indexReader{}

// Series implements tsdb.IndexReader.
func (x *indexReader) Series(ref storage.SeriesRef, b *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	if x.r.ctx.Err() != nil {
		return context.Cause(x.r.ctx)
	}
	return x.Index.Series(ref, b, metas)
}

// ChunkMetas implements seriesutil.MetaReader.
func (x *indexReader) ChunkMetas(ref storage.SeriesRef, b *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	if x.r.ctx.Err() != nil {
		return context.Cause(x.r.ctx)
	}
	return x.Index.ChunkMetas(ref, b, metas)
}

// Postings implements tsdb.IndexReader.
func (x *indexReader) Postings(ctx context.Context, name string, values ...string) (index.Postings, error) {
	defer cpu.Block(ctx)()
	return x.Index.Postings(ctx, name, values...)
}

// PostingsForLabelMatching implements tsdb.IndexReader.
func (x *indexReader) PostingsForLabelMatching(ctx context.Context, name string, match func(string) bool) index.Postings {
	defer cpu.Block(ctx)()
	return x.Index.PostingsForLabelMatching(ctx, name, match)
}

// PostingsForAllLabelValues implements tsdb.IndexReader.
func (x *indexReader) PostingsForAllLabelValues(ctx context.Context, name string) index.Postings {
	defer cpu.Block(ctx)()
	return x.Index.PostingsForAllLabelValues(ctx, name)
}

// chunkReader reads the chunks of a block for one query.
type chunkReader struct {
	ctx      context.Context
	segments []*window
}

// ChunkOrIterable implements tsdb.ChunkReader.
func (c *chunkReader) ChunkOrIterable(m chunks.Meta) (chunkenc.Chunk, chunkenc.Iterable, error) {
	segment, at := chunks.BlockChunkRef(m.Ref).Unpack()
	if segment >= len(c.segments) {
		return nil, nil, fmt.Errorf("%w: chunk segment %d does not exist", ErrCorrupt, segment)
	}
	w, start := c.segments[segment], int64(at)
	corrupt := func(field string) error {
		return fmt.Errorf("%w: %s: chunk at offset %d has an invalid %s", ErrCorrupt, w.object.Name, start, field)
	}
	if start >= w.object.Size {
		return nil, nil, corrupt("offset")
	}
	head, err := w.bytes(c.ctx, start, min(start+chunks.MaxChunkLengthFieldSize, w.object.Size))
	if err != nil {
		return nil, nil, err
	}
	length, n := binary.Uvarint(head)
	end := start + int64(n) + chunks.ChunkEncodingSize + int64(length) + crc32.Size
	if n <= 0 || length > uint64(w.object.Size) || end > w.object.Size {
		return nil, nil, corrupt("length")
	}
	data, err := w.bytes(c.ctx, start+int64(n), end)
	if err != nil {
		return nil, nil, err
	}
	body, sum := data[:len(data)-crc32.Size], data[len(data)-crc32.Size:]
	if crc32.Checksum(body, durable.Castagnoli) != binary.BigEndian.Uint32(sum) {
		return nil, nil, corrupt("checksum")
	}
	chunk, err := chunkenc.FromData(chunkenc.Encoding(body[0]), body[chunks.ChunkEncodingSize:])
	return chunk, nil, err
}

// Close implements tsdb.ChunkReader.
func (*chunkReader) Close() error { return nil }
