// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// Newest returns an index reader for queries that only need the newest sample of each series in the
// closed range [mint, maxt]. That sample is usually available without decoding a chunk.
func (x indexReader) Newest(mint, maxt int64) tsdb.IndexReader { return x.narrowed(mint, maxt, true) }

// Within returns an index reader that omits the chunks outside the closed range [mint, maxt].
func (x indexReader) Within(mint, maxt int64) tsdb.IndexReader { return x.narrowed(mint, maxt, false) }

func (x indexReader) narrowed(mint, maxt int64, newest bool) indexReader {
	r := *x.reader
	r.from, r.to = max(r.from, mint), min(r.to, maxt)
	return indexReader{reader: &r, newest: newest, tails: x.buffers != nil, buffers: x.buffers}
}

// newestIsInline reports whether the newest sample is a float without a start timestamp that can be
// read from s.maxt and s.value.
func (s *series) newestIsInline() bool { return s.ooo == nil && s.knowsValue() }

// singleSampleChunk is a read-only chunk with one float sample.
type singleSampleChunk struct {
	chunkenc.Chunk // Always nil. Only the methods below may be called.
	t              int64
	v              float64
}

func (*singleSampleChunk) Encoding() chunkenc.Encoding { return chunkenc.EncXOR }

func (*singleSampleChunk) NumSamples() int { return 1 }

func (s *singleSampleChunk) Iterator(it chunkenc.Iterator) chunkenc.Iterator {
	i, ok := it.(*singleIterator)
	if !ok {
		i = &singleIterator{}
	}
	*i = singleIterator{Iterator: chunkenc.NewNopIterator(), chunk: s}
	return i
}

type singleIterator struct {
	chunkenc.Iterator  // A no-op iterator that supplies the remaining methods.
	chunk              *singleSampleChunk
	started, exhausted bool
}

func (i *singleIterator) Next() chunkenc.ValueType {
	i.started, i.exhausted = true, i.started
	return i.valueType()
}

func (i *singleIterator) Seek(t int64) chunkenc.ValueType {
	i.started = true
	i.exhausted = i.exhausted || t > i.chunk.t
	return i.valueType()
}

func (i *singleIterator) valueType() chunkenc.ValueType {
	if i.exhausted {
		return chunkenc.ValNone
	}
	return chunkenc.ValFloat
}

func (i *singleIterator) At() (int64, float64) { return i.chunk.t, i.chunk.v }

func (i *singleIterator) AtT() int64 { return i.chunk.t }
