// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"math"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// NextTime returns the first timestamp of a series from at on, or math.MaxInt64 if there is none. If
// ref is 0, it finds the series by its labels. It decodes only the chunks that span at.
func (t *Table) NextTime(ref storage.SeriesRef, ls labels.Labels, at int64) (next int64, err error) {
	if ref == 0 {
		ref, err = indexReader{reader: &reader{Table: t}}.Find(ls)
	}
	if ref == 0 || err != nil {
		return math.MaxInt64, err
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	s := t.at(ref)
	next, err = s.nextTime(at)
	if s.ooo == nil || err != nil {
		return next, err
	}
	nextOutOfOrder, err := s.ooo.nextTime(at)
	return min(next, nextOutOfOrder), err
}

// FloatAt returns the value of a series at a time, if that is its newest sample and a plain float in
// an open chunk. It decodes nothing.
func (t *Table) FloatAt(ref storage.SeriesRef, at int64) (v float64, ok bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	s := t.at(ref)
	return math.Float64frombits(s.value), s.maxt == at && s.n > 0 && s.knowsValue()
}

// nextTime is like Table.NextTime for a run. Its chunks may overlap.
func (r *run) nextTime(at int64) (int64, error) {
	next := int64(math.MaxInt64)
	if r.n > 0 && at <= r.maxt {
		c := r.current()
		if c.mint < at {
			c = r.readableChunk(true)
		}
		var err error
		if next, err = c.nextTime(at); err != nil {
			return 0, err
		}
	}
	for _, c := range r.extraOrZero().full {
		inChunk, err := c.nextTime(at)
		if err != nil {
			return 0, err
		}
		next = min(next, inChunk)
	}
	return next, nil
}

// nextTime is like Table.NextTime for a chunk.
func (c chunk) nextTime(at int64) (int64, error) {
	switch {
	case at > c.maxt:
		return math.MaxInt64, nil
	case at <= c.mint:
		return c.mint, nil
	case at == c.maxt:
		return at, nil
	}
	open, err := c.open()
	if err != nil {
		return 0, err
	}
	it := open.Iterator(nil)
	if it.Seek(at) == chunkenc.ValNone {
		return math.MaxInt64, it.Err()
	}
	return it.AtT(), nil
}
