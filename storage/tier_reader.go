// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// tierReader holds the open readers of a tier.
type tierReader struct {
	index      tsdb.IndexReader
	chunks     tsdb.ChunkReader
	tombstones tombstones.Reader
}

func (t tier) open() (tierReader, error) {
	ir, err := t.r.Index()
	if err != nil {
		return tierReader{}, err
	}
	cr, err := t.r.Chunks()
	if err != nil {
		return tierReader{}, errors.Join(err, ir.Close())
	}
	st, err := t.r.Tombstones()
	if err != nil {
		return tierReader{}, errors.Join(err, ir.Close(), cr.Close())
	}
	return tierReader{ir, cr, st}, nil
}

func (o tierReader) Close() error {
	return errors.Join(o.index.Close(), o.chunks.Close(), o.tombstones.Close())
}

// lookup returns the sample of a series at t. The series has no samples after t and up to emptyTo,
// which is t if the sample is found.
func (o tierReader) lookup(ref storage.SeriesRef, ls labels.Labels, t int64) (x Sample, emptyTo int64, found bool, err error) {
	if ref == 0 {
		ref, err = o.find(ls)
	}
	if err != nil || ref == 0 {
		return Sample{}, math.MaxInt64, false, err
	}
	ivs, err := o.tombstones.Get(ref)
	if err != nil || (tombstones.Interval{Mint: t, Maxt: t}).IsSubrange(ivs) {
		return Sample{}, t, false, err
	}
	var b labels.ScratchBuilder
	var metas []chunks.Meta
	if err := o.index.Series(ref, &b, &metas); err != nil {
		return Sample{}, t, false, err
	}
	emptyTo = math.MaxInt64
	for _, m := range metas {
		next := m.MinTime
		if next <= t {
			if x, next, err = o.seek(m, t); next == t || err != nil {
				return x, t, err == nil, err
			}
		}
		emptyTo = min(emptyTo, next-1)
	}
	return Sample{}, emptyTo, false, nil
}

// find returns the ref of the series with exactly these labels, or 0 if there is none.
func (o tierReader) find(ls labels.Labels) (storage.SeriesRef, error) {
	if x, ok := o.index.(seriesutil.SeriesFinder); ok {
		return x.Find(ls)
	}
	return o.findInPostings(ls)
}

// findInPostings is like find for any index. It only intersects the postings of the three longest
// label values. Those tend to be selective, and each further list costs more than it saves.
func (o tierReader) findInPostings(ls labels.Labels) (storage.SeriesRef, error) {
	var all []labels.Label
	ls.Range(func(l labels.Label) { all = append(all, l) })
	slices.SortFunc(all, func(a, b labels.Label) int { return len(b.Value) - len(a.Value) })
	var lists []index.Postings
	for _, l := range all[:min(3, len(all))] {
		p, err := o.index.Postings(context.Background(), l.Name, l.Value)
		if err != nil {
			return 0, err
		}
		lists = append(lists, p)
	}
	p := index.Intersect(lists...)
	var b labels.ScratchBuilder
	for p.Next() {
		if err := o.index.Series(p.At(), &b, nil); err != nil {
			return 0, err
		}
		if labels.Equal(b.Labels(), ls) {
			return p.At(), nil
		}
	}
	return 0, p.Err()
}

// seek returns the first timestamp of a chunk from t on, or math.MaxInt64. If that is t, it also
// returns the sample.
func (o tierReader) seek(m chunks.Meta, t int64) (x Sample, next int64, err error) {
	if m.MaxTime < t {
		return Sample{}, math.MaxInt64, nil
	}
	it, err := o.iterator(m)
	if err != nil {
		return Sample{}, 0, err
	}
	switch vt := it.Seek(t); {
	case vt == chunkenc.ValNone:
		return Sample{}, math.MaxInt64, it.Err()
	case it.AtT() == t:
		x = SampleAt(it, vt)
	}
	return x, it.AtT(), nil
}

func (o tierReader) iterator(m chunks.Meta) (chunkenc.Iterator, error) {
	c, iterable, err := o.chunks.ChunkOrIterable(m)
	if err != nil {
		return nil, err
	}
	if iterable == nil {
		iterable = c
	}
	return iterable.Iterator(nil), nil
}
