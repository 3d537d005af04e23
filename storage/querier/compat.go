// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"context"
	"errors"
	"fmt"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// Start timestamps need chunk encodings that Thanos, and Prometheus before 3.14, cannot read. The
// code in this file removes them from data that is sent to those readers.

// IsCompatibleEncoding reports whether every version of Prometheus and Thanos that supports native
// histograms can read chunks with encoding e.
func IsCompatibleEncoding(e chunkenc.Encoding) bool {
	return e == chunkenc.EncXOR || e == chunkenc.EncHistogram || e == chunkenc.EncFloatHistogram
}

// WithoutStartTimestamps returns set with the start timestamps of all samples removed.
func WithoutStartTimestamps(set storage.SeriesSet) storage.SeriesSet { return noStartSet{set} }

type noStartSet struct{ storage.SeriesSet }

func (s noStartSet) At() storage.Series {
	x := s.SeriesSet.At()
	return &storage.SeriesEntry{Lset: x.Labels(), SampleIteratorFn: func(it chunkenc.Iterator) chunkenc.Iterator {
		if old, ok := it.(noStartIterator); ok {
			it = old.Iterator
		}
		return noStartIterator{x.Iterator(it)}
	}}
}

type noStartIterator struct{ chunkenc.Iterator }

func (noStartIterator) AtST() int64 { return 0 }

// CompatibleChunks wraps q so that it only returns chunk encodings for which IsCompatibleEncoding
// is true, re-encoding chunks as needed. This applies to the Select calls for whose context choose
// returns true.
func CompatibleChunks(q storage.ChunkQuerier, choose func(context.Context) bool) storage.ChunkQuerier {
	return compatibleQuerier{q, choose}
}

type compatibleQuerier struct {
	storage.ChunkQuerier
	choose func(context.Context) bool
}

func (q compatibleQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	set := q.ChunkQuerier.Select(ctx, sorted, hints, ms...)
	if q.choose(ctx) {
		return compatibleSet{set}
	}
	return set
}

type compatibleSet struct{ storage.ChunkSeriesSet }

func (s compatibleSet) At() storage.ChunkSeries {
	x := s.ChunkSeriesSet.At()
	return &storage.ChunkSeriesEntry{Lset: x.Labels(), ChunkIteratorFn: func(it chunks.Iterator) chunks.Iterator {
		if old, ok := it.(*compatibleChunks); ok {
			it = old.Iterator
		}
		return &compatibleChunks{Iterator: x.Iterator(it)}
	}}
}

type compatibleChunks struct {
	chunks.Iterator
	cur chunks.Meta
	err error
}

func (c *compatibleChunks) Next() bool {
	if c.err != nil || !c.Iterator.Next() {
		return false
	}
	c.cur = c.Iterator.At()
	if !IsCompatibleEncoding(c.cur.Chunk.Encoding()) {
		c.cur.Chunk, c.err = recode(c.cur.Chunk)
	}
	return c.err == nil
}

func (c *compatibleChunks) At() chunks.Meta { return c.cur }

func (c *compatibleChunks) Err() error { return errors.Join(c.err, c.Iterator.Err()) }

// resetHeaderChunk is a chunk of histograms, whose header says whether they are gauges.
type resetHeaderChunk interface {
	GetCounterResetHeader() chunkenc.CounterResetHeader
}

var (
	_ resetHeaderChunk = (*chunkenc.HistogramChunk)(nil)
	_ resetHeaderChunk = (*chunkenc.FloatHistogramChunk)(nil)
	_ resetHeaderChunk = (*chunkenc.HistogramSTChunk)(nil)
	_ resetHeaderChunk = (*chunkenc.FloatHistogramSTChunk)(nil)
)

// recode re-encodes a chunk without start timestamps. It returns an error if the samples do not fit
// into a single chunk, which should not happen.
func recode(from chunkenc.Chunk) (to chunkenc.Chunk, err error) {
	it := from.Iterator(nil)
	var app chunkenc.Appender
	// A stale marker is decoded without its hint, but a chunk of gauge histograms accepts only gauges.
	header, ok := from.(resetHeaderChunk)
	isGauge := ok && header.GetCounterResetHeader() == chunkenc.GaugeType
	for vt := it.Next(); vt != chunkenc.ValNone; vt = it.Next() {
		if app == nil {
			if to, err = vt.NewChunk(false, false); err == nil {
				app, err = to.Appender()
			}
			if err != nil {
				return nil, err
			}
		}
		var next chunkenc.Chunk
		recoded := true
		switch vt {
		case chunkenc.ValHistogram:
			t, h := it.AtHistogram(nil)
			if isGauge {
				h.CounterResetHint = histogram.GaugeType
			}
			next, recoded, app, err = app.AppendHistogram(nil, 0, t, h, false)
		case chunkenc.ValFloatHistogram:
			t, h := it.AtFloatHistogram(nil)
			if isGauge {
				h.CounterResetHint = histogram.GaugeType
			}
			next, recoded, app, err = app.AppendFloatHistogram(nil, 0, t, h, false)
		default:
			t, v := it.At()
			app.Append(0, t, v)
		}
		if err == nil && next != nil {
			if to = next; !recoded {
				err = fmt.Errorf("samples of a %s chunk do not fit into a single chunk without start timestamps", from.Encoding())
			}
		}
		if err != nil {
			return nil, err
		}
	}
	return to, it.Err()
}
