// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"encoding/binary"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"

	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// This file has the shortcuts of view.Querier.ScanSizes. They return no errors, because the caller
// falls back to the regular readers, which do.

// SeriesIfEqual reports whether a series has the labels ls, and decodes its chunk metas if so.
func (x *indexReader) SeriesIfEqual(ref storage.SeriesRef, ls labels.Labels, metas *[]chunks.Meta) bool {
	d := encoding.NewDecbufUvarintAt(&x.data, int(ref)*entrySize, durable.Castagnoli)
	r := varints{b: d.Get()}
	remaining, equal := r.uvarint(), d.Err() == nil
	ls.Range(func(l labels.Label) {
		name, value := r.uvarint(), r.uvarint()
		equal = equal && max(name, value) < uint64(x.numSymbols) && x.symbol(int(name)) == l.Name && x.symbol(int(value)) == l.Value
		remaining--
	})
	if !equal || remaining != 0 {
		return false
	}
	*metas = r.appendMetas((*metas)[:0])
	x.countRead(len(*metas))
	return !r.failed()
}

// ChunkLengths returns a function that reads only the length of a chunk's data, or returns 0. It is
// valid until x is closed.
func (x *indexReader) ChunkLengths() func(chunks.ChunkRef) int {
	files, err := prompatch.MappedFiles(x.block.Block)
	if err != nil {
		return func(chunks.ChunkRef) int { return 0 }
	}
	segments := files[1:] // The index comes first.
	return func(ref chunks.ChunkRef) int {
		segment, start := chunks.BlockChunkRef(ref).Unpack()
		if segment >= len(segments) || start >= len(segments[segment].Bytes()) {
			return 0
		}
		length, _ := binary.Uvarint(segments[segment].Bytes()[start:])
		return int(length)
	}
}
