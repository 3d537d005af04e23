// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"math"
	"slices"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// ChunkSearcher looks for one timestamp of a series in its chunks.
type ChunkSearcher interface {
	// Wants reports whether a chunk with the closed range [mint, maxt] has to be searched.
	Wants(mint, maxt int64) bool
	// Search reports whether a chunk has the timestamp. It must not retain data.
	Search(e chunkenc.Encoding, data []byte) (found bool, err error)
}

// Search offers the chunks of a series to q until it finds its timestamp. The chunks may overlap.
// buf is scratch space. Safe for concurrent use, but q must not call the Table.
func (t *Table) Search(ref storage.SeriesRef, q ChunkSearcher, buf *[]byte) (found bool, err error) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	s := t.at(ref)
	found, err = s.search(q, buf)
	if found || err != nil || s.ooo == nil {
		return found, err
	}
	return s.ooo.search(q, buf)
}

func (r *run) search(q ChunkSearcher, buf *[]byte) (found bool, err error) {
	for _, c := range slices.Backward(r.extraOrZero().full) {
		if !q.Wants(c.mint, c.maxt) {
			continue
		}
		found, err = q.Search(c.encoding, c.data)
		if found || err != nil {
			return found, err
		}
	}
	if r.n == 0 || !q.Wants(r.mint(), r.maxt) {
		return false, nil
	}
	c := r.current()
	if r.bytes != nil {
		*buf = append((*buf)[:0], c.data...)
		c.data = *buf
		setSamples(c.data, int(r.n))
	}
	return q.Search(c.encoding, c.data)
}

// FloatAt returns the value of a series at a time, if that is its newest sample and a plain float in
// an open chunk. It decodes nothing.
func (t *Table) FloatAt(ref storage.SeriesRef, at int64) (v float64, ok bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	s := t.at(ref)
	return math.Float64frombits(s.value), s.maxt == at && s.n > 0 && s.knowsValue()
}
