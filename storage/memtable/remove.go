// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
)

// The methods in this file free memory in a Table that cannot be flushed. They must be called by the
// writer, between commits, on a Table without out-of-order samples or a Mark. Open Views lose the
// removed samples too.

// Remove removes the samples of a series in the closed range [mint, maxt], and returns their number.
// It does not change Bounds.
func (t *Table) Remove(ref storage.SeriesRef, mint, maxt int64) (removed int, _ error) {
	s := t.at(ref)
	if s.maxt == math.MinInt64 || s.maxt < mint || maxt < s.firstTime() {
		return 0, nil
	}
	next, removed, err := s.without(mint, maxt)
	if err != nil || removed == 0 {
		return 0, err
	}
	next.commit, next.prevMaxt = s.commit, s.prevMaxt
	before := s.footprint()
	for _, c := range s.extraOrZero().full {
		before.bytes += cap(c.data)
	}
	before.full = 0
	if next.maxt == math.MinInt64 {
		before.bytes -= initialChunkBytes // Included in Usage.Fixed.
	}
	t.usage.Floats += t.settle(&next, before)
	t.samples -= int64(removed)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.chunks += next.numChunks() - s.numChunks()
	s.run = next
	return removed, nil
}

// RaiseMinTime makes Bounds reflect that all samples before mint have been removed.
func (t *Table) RaiseMinTime(mint int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mint = max(t.mint, mint)
	if t.mint > t.maxt {
		t.mint, t.maxt = math.MaxInt64, math.MinInt64
	}
}

// WithoutEmptySeries returns a copy of the Table with only the series that have samples, under new
// refs. The two Tables share their full chunks. kept is called for each series of the copy.
func (t *Table) WithoutEmptySeries(kept func(labels.Labels)) (*Table, error) {
	out := New()
	out.samples, out.mint, out.maxt, out.maxAppenderBytes = t.samples, t.mint, t.maxt, t.maxAppenderBytes
	for i := range t.numSeries() {
		s := t.at(storage.SeriesRef(i + 1))
		if s.maxt == math.MinInt64 {
			continue
		}
		copied, _, err := s.without(math.MinInt64, math.MinInt64)
		if err != nil {
			return nil, err
		}
		out.usage.Floats += out.settle(&copied, footprint{bytes: initialChunkBytes})
		out.chunks += copied.numChunks()
		out.at(out.Add(s.labels)).run = copied
		kept(s.labels)
	}
	return out, nil
}

// firstTime returns the oldest timestamp of a run that has samples.
func (r *run) firstTime() int64 {
	full := r.extraOrZero().full
	if len(full) > 0 {
		return full[0].mint
	}
	return r.mint()
}

func (r *run) numChunks() int { return len(r.extraOrZero().full) + int(min(r.n, 1)) }

// without returns a copy of r that lacks the samples in a closed range. It encodes the open chunk
// again, so that readers of r never see an append to the copy.
func (r *run) without(mint, maxt int64) (out run, removed int, _ error) {
	out.maxt = math.MinInt64
	add := func(x Sample) (err error) {
		if mint <= x.T && x.T <= maxt {
			removed++
			return nil
		}
		_, err = out.add(x)
		return err
	}
	all := r.extraOrZero().full
	numFull := len(all)
	if r.n > 0 {
		all = append(slices.Clip(all), r.readableChunk(true))
	}
	for i, c := range all {
		isUntouched := c.maxt < mint || maxt < c.mint
		switch {
		case mint <= c.mint && c.maxt <= maxt:
			removed += c.samples()
		case isUntouched && i < numFull:
			out.close()
			extra := out.ensureExtra()
			extra.full, out.maxt = append(extra.full, c), c.maxt
		default:
			if err := c.each(math.MinInt64, add); err != nil {
				return run{}, 0, err
			}
		}
	}
	return out, removed, nil
}
