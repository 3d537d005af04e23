// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"hash/maphash"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/fairshare"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/storage"
)

// Series selects the series with the given labels, which must be sorted and have unique names.
// Labels with empty values are dropped. If the label set is empty, all of its samples are rejected.
func (b *Batch) Series(ls labels.Labels) {
	s := b.predictNext()
	if s == nil || !labels.Equal(s.Labels, ls) {
		ls = ls.WithoutEmpty()
		t := b.f.replicated.table.Load()
		b.curHash = t.Hash(ls)
		s = t.ByHash(b.curHash, ls)
	}
	if s != nil {
		b.setKnown(s)
		return
	}
	b.cur, b.curLabels, b.curInvalid = nil, ls, !storage.Storable(ls)
	b.curFresh, b.reserved, b.curCause = b.findFresh(b.curHash, ls), false, fairshare.None
	if b.denial.rules != nil {
		b.denial.curRule = b.denial.rules.MatchSeries(ls) + 1
	}
}

// SeriesByKey selects the series with the given key (see seriestable.AppendKey), and reports whether it
// is in the local series table. It does not retain key.
func (b *Batch) SeriesByKey(key []byte) bool {
	s := b.predictNext()
	if s == nil || !seriestable.HasKey(s.Labels, key) {
		if s = b.f.replicated.table.Load().ByKey(key); s == nil {
			return false
		}
	}
	b.setKnown(s)
	return true
}

// SeriesByPrefix selects the predicted next series if raw starts with that series' key, and returns
// the length of the key. Otherwise it returns 0. The prediction is the series that followed the
// current one in the previous request. The caller must check that the bytes after the key are not
// further labels of the same series.
func (b *Batch) SeriesByPrefix(raw []byte) int {
	s := b.predictNext()
	if s == nil {
		return 0
	}
	n := s.LeadingKey(b.f.local.sums.Seed, raw)
	if n > 0 {
		b.setKnown(s)
	}
	return n
}

// Symbol adds a label name or value to the symbol table for SeriesBySymbols. Symbols are numbered
// from 0.
func (b *Batch) Symbol(text []byte) {
	b.symbols = append(b.symbols, maphash.Bytes(b.f.local.sums.Seed, text))
}

// SeriesBySymbols selects the predicted next series (see SeriesByPrefix) if it has the given
// labels, and reports whether it did. packed holds pairs of varint references to the symbols of
// names and values. A false result does not imply that the series is new.
func (b *Batch) SeriesBySymbols(packed []byte) bool {
	s := b.predictNext()
	if s == nil || s.Sum() == 0 || s.Sum() != b.f.local.sums.OfPacked(packed, b.symbols) {
		return false
	}
	b.setKnown(s)
	return true
}

// Labels returns the labels of the current series.
func (b *Batch) Labels() labels.Labels {
	if b.cur != nil {
		return b.cur.Labels
	}
	return b.curLabels
}

// freshKey identifies a new series by its label hash, and the number of earlier series in the batch
// that have the same hash.
type freshKey struct{ hash, collisions uint64 }

// findFresh returns the index of ls in entry.Series, or -1.
func (b *Batch) findFresh(hash uint64, ls labels.Labels) int {
	i, _ := b.probeFresh(hash, ls)
	return i
}

// probeFresh is like findFresh, and also returns the key that ls has or would get in Batch.fresh.
func (b *Batch) probeFresh(hash uint64, ls labels.Labels) (int, freshKey) {
	for key := (freshKey{hash: hash}); ; key.collisions++ {
		i, ok := b.fresh[key]
		if !ok {
			return -1, key
		}
		if labels.Equal(b.entry.Series[i].Labels, ls) {
			return i, key
		}
	}
}

// addFresh adds a series that is not in the local table to the entry, unless it is already there,
// and returns its index in entry.Series.
func (b *Batch) addFresh(hash uint64, ls labels.Labels) int {
	i, key := b.probeFresh(hash, ls)
	if i >= 0 {
		return i
	}
	i = len(b.entry.Series)
	b.entry.Series = append(b.entry.Series, record.RefSeries{Ref: chunks.HeadSeriesRef(i), Labels: ls})
	if b.fresh == nil {
		b.fresh = map[freshKey]int{}
	}
	b.fresh[key] = i
	b.f.local.limiter.pending.add(b.reserve(), sizeOf(ls))
	return i
}

// predictNext returns the series that followed the current one in the previous request, or nil.
func (b *Batch) predictNext() *seriestable.Series {
	if b.cur == nil {
		return nil
	}
	s := b.cur.After[b.predictor].Load()
	if s != nil && !s.Dropped() {
		return s
	}
	return nil
}

// setKnown selects s and records it as the successor of the previously selected series.
func (b *Batch) setKnown(s *seriestable.Series) {
	if b.cur != nil && b.cur != s && b.cur.After[b.predictor].Load() != s {
		b.cur.After[b.predictor].Store(s)
	}
	b.cur, b.curInvalid = s, false
	if b.denial.rules != nil {
		b.denial.selectKnown(s)
	}
	if !b.Denied() { // A scrape then lacks the series, which ends it with a stale marker.
		b.known = append(b.known, s)
	}
}

// target returns the section of the entry that holds the current series' samples, and the series'
// ref in that section.
func (b *Batch) target() (*entry.Samples, chunks.HeadSeriesRef) {
	if b.cur != nil {
		return &b.entry.Known, chunks.HeadSeriesRef(b.cur.ID)
	}
	if b.curFresh < 0 {
		b.curFresh = b.addFresh(b.curHash, b.curLabels)
	}
	return &b.entry.Fresh, chunks.HeadSeriesRef(b.curFresh)
}
