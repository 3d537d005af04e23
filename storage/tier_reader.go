// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/tsdb/tombstones"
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

func (o tierReader) lookup(ref storage.SeriesRef, ls labels.Labels, t int64) (Sample, bool, error) {
	var err error
	if ref == 0 {
		ref, err = o.find(ls)
	}
	if err != nil || ref == 0 {
		return Sample{}, false, err
	}
	ivs, err := o.tombstones.Get(ref)
	if err != nil || (tombstones.Interval{Mint: t, Maxt: t}).IsSubrange(ivs) {
		return Sample{}, false, err
	}
	var b labels.ScratchBuilder
	var metas []chunks.Meta
	if err := o.index.Series(ref, &b, &metas); err != nil {
		return Sample{}, false, err
	}
	for _, m := range metas {
		if m.MinTime <= t && t <= m.MaxTime {
			if x, found, err := o.read(m, t); found || err != nil {
				return x, found, err
			}
		}
	}
	return Sample{}, false, nil
}

// find returns the ref of the series with exactly these labels, or 0 if there is none.
func (o tierReader) find(ls labels.Labels) (storage.SeriesRef, error) {
	if x, ok := o.index.(seriesFinder); ok {
		return x.Find(ls)
	}
	return o.findInPostings(ls)
}

// seriesFinder is implemented by the index readers of memtables, and of blocks in the current index
// format.
type seriesFinder interface {
	Find(labels.Labels) (storage.SeriesRef, error)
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

func (o tierReader) read(m chunks.Meta, t int64) (x Sample, found bool, err error) {
	it, err := o.iterator(m)
	if err != nil {
		return Sample{}, false, err
	}
	vt := it.Seek(t)
	if vt == chunkenc.ValNone || it.AtT() != t {
		return Sample{}, false, it.Err()
	}
	return SampleAt(it, vt), true, nil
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
