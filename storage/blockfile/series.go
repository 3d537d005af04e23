// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockfile

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
)

// readSeries passes the verified entry of a series to decode. r is only valid during that call.
func (x *Index) readSeries(ref storage.SeriesRef, decode func(r varints) error) error {
	buf := getBuffer()
	entry, err := readRecord(x.file, int64(ref)*x.refSize, 0, buf)
	if err == nil {
		err = decode(varints{b: entry})
	}
	putBuffer(buf)
	if err != nil {
		return x.fail(fmt.Errorf("series %d: %w", ref, err))
	}
	return nil
}

// Series implements tsdb.IndexReader. metas may be nil.
func (x *Index) Series(ref storage.SeriesRef, b *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	return x.readSeries(ref, func(r varints) error { return x.decodeSeries(r, b, metas) })
}

func (x *Index) decodeSeries(r varints, b *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	b.Reset()
	for n := r.uvarint(); n > 0; n-- {
		nameNumber, hasName := x.symbols.number(r.uvarint())
		valueNumber, hasValue := x.symbols.number(r.uvarint())
		if !hasName || !hasValue || r.failed() {
			return errSymbol
		}
		name, err := x.symbols.get(nameNumber)
		if err != nil {
			return err
		}
		value, err := x.symbols.get(valueNumber)
		if err != nil {
			return err
		}
		b.Add(name, value)
	}
	return r.readMetas(metas)
}

// SeriesSymbols is like Series, but sets symbols to the numbers of the label names and values. metas
// may be nil.
func (x *Index) SeriesSymbols(ref storage.SeriesRef, symbols *[]uint32, metas *[]chunks.Meta) error {
	return x.readSeries(ref, func(r varints) error {
		*symbols = (*symbols)[:0]
		for n := 2 * r.uvarint(); n > 0; n-- {
			number, ok := x.symbols.number(r.uvarint())
			if !ok || r.failed() {
				return errSymbol
			}
			*symbols = append(*symbols, number)
		}
		return r.readMetas(metas)
	})
}

// ChunkMetas is like Series, but skips the labels. It implements seriesutil.MetaReader.
func (x *Index) ChunkMetas(ref storage.SeriesRef, _ *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	return x.readSeries(ref, func(r varints) error {
		r.skipLabels()
		return r.readMetas(metas)
	})
}

// ChunkTimes calls visit with the time range of each chunk of a series, until it returns false.
func (x *Index) ChunkTimes(ref storage.SeriesRef, visit func(mint, maxt int64) bool) error {
	return x.readSeries(ref, func(r varints) error {
		r.skipLabels()
		var m chunks.Meta
		for i := range r.uvarint() {
			r.nextMeta(&m, i == 0)
			if r.failed() || !visit(m.MinTime, m.MaxTime) {
				break
			}
		}
		return r.err()
	})
}

func (r *varints) skipLabels() {
	for n := 2 * r.uvarint(); n > 0 && !r.failed(); n-- {
		r.uvarint()
	}
}

// readMetas decodes the chunk metas of a series entry, unless metas is nil.
func (r *varints) readMetas(metas *[]chunks.Meta) error {
	if metas == nil {
		return r.err()
	}
	out := (*metas)[:0]
	var m chunks.Meta
	for n := r.uvarint(); n > 0 && !r.failed(); n-- {
		r.nextMeta(&m, len(out) == 0)
		out = append(out, m)
	}
	*metas = out
	return r.err()
}

// nextMeta replaces m with the next chunk meta. Each time is a delta from the previous time, and each
// ref from the previous ref.
func (r *varints) nextMeta(m *chunks.Meta, isFirst bool) {
	if isFirst {
		m.MinTime = r.varint()
		m.MaxTime = m.MinTime + int64(r.uvarint())
		m.Ref = chunks.ChunkRef(r.uvarint())
		return
	}
	m.MinTime = m.MaxTime + int64(r.uvarint())
	m.MaxTime = m.MinTime + int64(r.uvarint())
	m.Ref += chunks.ChunkRef(r.varint())
}

// LabelNamesFor implements tsdb.IndexReader.
func (x *Index) LabelNamesFor(ctx context.Context, p index.Postings) ([]string, error) {
	found := map[uint32]bool{}
	var symbols, previous []uint32
	for p.Next() {
		if err := cmp.Or(ctx.Err(), x.SeriesSymbols(p.At(), &symbols, nil)); err != nil {
			return nil, err
		}
		for i := 0; i < len(symbols); i += 2 {
			if i >= len(previous) || symbols[i] != previous[i] { // Saves most of the map's cost.
				found[symbols[i]] = true
			}
		}
		symbols, previous = previous, symbols
	}
	names := make([]string, 0, len(found))
	for number := range found {
		name, err := x.Symbol(number)
		if err != nil {
			return nil, err
		}
		names = append(names, name)
	}
	slices.Sort(names)
	return names, p.Err()
}

// SortedPostings implements tsdb.IndexReader. An index stores its series in label order.
func (*Index) SortedPostings(p index.Postings) index.Postings { return p }

// ShardedPostings implements tsdb.IndexReader.
func (x *Index) ShardedPostings(p index.Postings, shard, numShards uint64) index.Postings {
	var refs []storage.SeriesRef
	err := x.eachLabelSet(context.Background(), p, func(ls labels.Labels) {
		if labels.StableHash(ls)%numShards == shard {
			refs = append(refs, p.At())
		}
	})
	if err != nil {
		return index.ErrPostings(err)
	}
	return index.NewListPostings(refs)
}

func (x *Index) eachLabelSet(ctx context.Context, p index.Postings, visit func(labels.Labels)) error {
	var b labels.ScratchBuilder
	for p.Next() {
		if err := cmp.Or(ctx.Err(), x.Series(p.At(), &b, nil)); err != nil {
			return err
		}
		visit(b.Labels())
	}
	return p.Err()
}
