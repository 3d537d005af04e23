// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"cmp"
	"iter"
	"slices"

	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/storage"
)

// An append that is too large for one entry is committed as MetadataParts, SampleParts and
// ExemplarParts, in that order. Each part is built when the previous one is done with, and shares
// its labels and histograms with the whole.

// SeriesIDs returns the ID of the series at an index of Append.Series, or 0 if it has none yet. Once
// an earlier part has created a series, the later ones need not repeat its labels.
type SeriesIDs func(index chunks.HeadSeriesRef) uint64

// MetadataParts returns the metadata of e in entries of about PartBytes.
func (e *Append) MetadataParts() iter.Seq[*Append] {
	return func(yield func(*Append) bool) {
		first, size := 0, 0
		for i, m := range e.Metadata {
			size += metadataBytes(m)
			if size < PartBytes && i < len(e.Metadata)-1 {
				continue
			}
			if !yield(&Append{Metadata: e.Metadata[first : i+1], Claim: e.claimWithoutValues()}) {
				return
			}
			first, size = i+1, 0
		}
	}
}

// WithoutAnnotations returns a view of e that lacks its exemplars and metadata.
func (e *Append) WithoutAnnotations() *Append {
	view := *e
	view.Metadata, view.Known.Exemplars, view.Fresh.Exemplars = nil, nil, nil
	return &view
}

// SampleParts returns the samples of e in entries of about PartBytes. The first also has the
// key-value changes.
//
// It splits by time, so that each part leaves a state that has existed. It separates the samples of
// one timestamp only if they exceed MaxDecodedBytes.
func (e *Append) SampleParts(ids SeriesIDs) iter.Seq[*Append] {
	return func(yield func(*Append) bool) {
		b := newPartBuilder(e, ids, yield)
		b.part.Claim = e.Claim
		for order := e.timeOrder(); len(order) > 0; {
			n, size := 0, 0
			for ; n < len(order) && order[n].t == order[0].t; n++ {
				_, _, x := e.sampleAt(order[n].pos)
				size += DecodedBytes(x)
			}
			if b.itemBytes > 0 && b.itemBytes+size > PartBytes && !b.flush() {
				return
			}
			for _, next := range order[:n] {
				if b.itemBytes+b.labelBytes >= MaxDecodedBytes && !b.flush() {
					return
				}
				b.addSample(e.sampleAt(next.pos))
			}
			order = order[n:]
		}
		b.flush()
	}
}

// ExemplarParts returns the exemplars of e in entries of about PartBytes.
func (e *Append) ExemplarParts(ids SeriesIDs) iter.Seq[*Append] {
	return func(yield func(*Append) bool) {
		b := newPartBuilder(e, ids, yield)
		for _, from := range [...]*Samples{&e.Known, &e.Fresh} {
			for _, x := range from.Exemplars {
				if b.itemBytes+b.labelBytes >= PartBytes && !b.flush() {
					return
				}
				var to *Samples
				to, x.Ref = b.target(from, x.Ref)
				to.Exemplars = append(to.Exemplars, x)
				b.itemBytes += exemplarBytes(x)
			}
		}
		b.flush()
	}
}

func (e *Append) claimWithoutValues() WriteOptions {
	claim := e.Claim
	claim.Values = nil
	return claim
}

// timedPosition is the timestamp of a sample, and its argument for sampleAt.
type timedPosition struct {
	t   int64
	pos int
}

// timeOrder returns all samples of e, oldest first.
func (e *Append) timeOrder() []timedPosition {
	order := make([]timedPosition, e.Len())
	for pos := range order {
		_, _, x := e.sampleAt(pos)
		order[pos] = timedPosition{x.T, pos}
	}
	slices.SortFunc(order, func(a, b timedPosition) int {
		return cmp.Or(cmp.Compare(a.t, b.t), cmp.Compare(a.pos, b.pos))
	})
	return order
}

// sampleAt returns a sample of e and its section. New series come first, so that the known series up
// does not vouch for a part of a first scrape.
func (e *Append) sampleAt(pos int) (*Samples, chunks.HeadSeriesRef, storage.Sample) {
	s := &e.Fresh
	if pos >= s.Len() {
		pos -= s.Len()
		s = &e.Known
	}
	if pos < len(s.Floats) {
		x := s.Floats[pos]
		return s, x.Ref, storage.Sample{ST: x.ST, T: x.T, V: x.V}
	}
	pos -= len(s.Floats)
	for list := 0; ; list++ {
		if pos < len(s.Histograms[list]) {
			x := s.Histograms[list][pos]
			return s, x.Ref, storage.Sample{ST: x.ST, T: x.T, H: x.H}
		}
		pos -= len(s.Histograms[list])
		if pos < len(s.FloatHistograms[list]) {
			x := s.FloatHistograms[list][pos]
			return s, x.Ref, storage.Sample{ST: x.ST, T: x.T, FH: x.FH}
		}
		pos -= len(s.FloatHistograms[list])
	}
}

// partBuilder copies items of an append into its parts.
type partBuilder struct {
	whole *Append
	ids   SeriesIDs
	yield func(*Append) bool

	part                  *Append
	fresh                 map[chunks.HeadSeriesRef]chunks.HeadSeriesRef // From whole.Series to part.Series.
	itemBytes, labelBytes int                                           // The decoded size of part.
}

func newPartBuilder(whole *Append, ids SeriesIDs, yield func(*Append) bool) *partBuilder {
	b := &partBuilder{whole: whole, ids: ids, yield: yield, fresh: map[chunks.HeadSeriesRef]chunks.HeadSeriesRef{}}
	b.beginPart()
	return b
}

func (b *partBuilder) beginPart() {
	b.part = &Append{Claim: b.whole.claimWithoutValues(), Replica: b.whole.Replica}
	b.itemBytes, b.labelBytes = 0, 0
	clear(b.fresh)
}

// flush yields the current part unless it is empty, and reports whether further parts are wanted.
func (b *partBuilder) flush() bool {
	defer b.beginPart()
	return b.part.IsEmpty() || b.yield(b.part)
}

func (b *partBuilder) addSample(from *Samples, ref chunks.HeadSeriesRef, x storage.Sample) {
	to, ref := b.target(from, ref)
	to.Add(ref, x)
	b.itemBytes += DecodedBytes(x)
}

// target translates a section and a ref of the whole to those of the current part. A part never
// refers to a series both by labels and by ID.
func (b *partBuilder) target(from *Samples, ref chunks.HeadSeriesRef) (*Samples, chunks.HeadSeriesRef) {
	if from == &b.whole.Known {
		return &b.part.Known, ref
	}
	if index, ok := b.fresh[ref]; ok {
		return &b.part.Fresh, index
	}
	id := b.ids(ref)
	if id != 0 {
		return &b.part.Known, chunks.HeadSeriesRef(id)
	}
	ls := b.whole.Series[ref].Labels
	b.labelBytes += seriesBytes(ls)
	return &b.part.Fresh, internSeries(b.part, b.fresh, ref, ls)
}
