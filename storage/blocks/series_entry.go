// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"encoding/binary"
	"fmt"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
)

// This file does the work of index.Decoder.Series, which takes a quarter of the time of an instant
// query over blocks. Its cost is in the calls for each number and symbol, most of which have one byte.

// varints reads a sequence of varints. After an error, at is beyond the end and all values are 0.
type varints struct {
	b  []byte
	at int
}

func (r *varints) uvarint() uint64 {
	if r.at < len(r.b) && r.b[r.at] < 0x80 {
		r.at++
		return uint64(r.b[r.at-1])
	}
	// Symbol references and time differences mostly take two or three bytes.
	if r.at+2 < len(r.b) {
		b := r.b[r.at : r.at+3]
		low := uint64(b[0]&0x7f) | uint64(b[1]&0x7f)<<7
		if b[1] < 0x80 {
			r.at += 2
			return low
		}
		if b[2] < 0x80 {
			r.at += 3
			return low | uint64(b[2])<<14
		}
	}
	v, n := binary.Uvarint(r.b[min(r.at, len(r.b)):])
	if r.at += n; n <= 0 {
		r.at = len(r.b) + 1
	}
	return v
}

func (r *varints) varint() int64 {
	v := r.uvarint()
	return int64(v>>1) ^ -int64(v&1)
}

func (r *varints) failed() bool { return r.at > len(r.b) }

// decodeSeries decodes the content of a series entry. metas may be nil.
func (e *seriesTable) decodeSeries(entry []byte, b *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	r := varints{b: entry}
	b.Reset()
	for n := r.uvarint(); n > 0 && !r.failed(); n-- {
		name, value := r.uvarint(), r.uvarint()
		if n := max(name, value); n >= uint64(e.numSymbols) {
			return fmt.Errorf("unknown symbol %d", n)
		}
		b.Add(e.symbol(int(name)), e.symbol(int(value)))
	}
	if metas != nil {
		*metas = r.appendMetas((*metas)[:0])
	}
	if r.failed() {
		return encoding.ErrInvalidSize
	}
	return nil
}

// appendMetas decodes the chunk metas of a series entry into out, which must be empty.
func (r *varints) appendMetas(out []chunks.Meta) []chunks.Meta {
	// The fields are deltas: each time from the previous one, and each ref from the previous ref.
	var m chunks.Meta
	for n := r.uvarint(); n > 0 && !r.failed(); n-- {
		if len(out) == 0 {
			m.MinTime = r.varint()
			m.MaxTime = m.MinTime + int64(r.uvarint())
			m.Ref = chunks.ChunkRef(r.uvarint())
		} else {
			m.MinTime = m.MaxTime + int64(r.uvarint())
			m.MaxTime = m.MinTime + int64(r.uvarint())
			m.Ref += chunks.ChunkRef(r.varint())
		}
		out = append(out, m)
	}
	return out
}

// symbol returns a symbol of the index. It needs no error checks, because load has read all symbols.
// The result is not copied, because labels.ScratchBuilder does that.
func (e *seriesTable) symbol(n int) string {
	r := varints{b: e.data, at: int(e.symbols[n>>e.strideBits])}
	if size := int(r.b[r.at]); size < 0x80 && e.strideBits == 0 {
		return unsafe.String(unsafe.SliceData(r.b[r.at+1:]), size)
	}
	size := int(r.uvarint())
	for range n & (1<<e.strideBits - 1) {
		r.at += size
		size = int(r.uvarint())
	}
	return unsafe.String(unsafe.SliceData(e.data[r.at:r.at+size]), size)
}
