// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"context"
	"math/bits"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/storage/blockfile"
)

const (
	// minSearchHints is large enough for the series of all concurrent write requests.
	minSearchHints = 256
	// hintProbes is the number of slots in which the hint of a series may be.
	hintProbes = 16
)

// seriesList supports a binary search for a label set. It is built on demand, because only
// out-of-order samples and retries need it.
type seriesList struct {
	refs []uint32 // An index stores its series in label order.
	// hints is a hash table of the results of earlier searches, with room for all series. The low bits
	// of a slot are a one-based position in refs, and the others are from the hash of the labels.
	hints []atomic.Uint32
}

func (b *Block) loadSeriesList(x *blockfile.Index) (*seriesList, error) {
	if l := b.seriesList.Load(); l != nil {
		return l, nil
	}
	name, value := index.AllPostingsKey()
	all, err := x.Postings(context.Background(), name, value)
	if err != nil {
		return nil, err
	}
	l := &seriesList{}
	for all.Next() {
		l.refs = append(l.refs, uint32(all.At()))
	}
	if err := all.Err(); err != nil {
		return nil, err
	}
	l.hints = make([]atomic.Uint32, max(len(l.refs)*3/2, minSearchHints))
	b.seriesList.Store(l)
	return l, nil
}

// hint returns the slot for a series, the high bits of that slot, and the position that it holds for
// the series, or -1.
func (l *seriesList) hint(hash uint64) (slot *atomic.Uint32, tag uint32, position int) {
	mask := uint32(1)<<bits.Len(uint(len(l.refs)+1)) - 1
	tag = uint32(hash) &^ mask
	first := (hash >> 32) * uint64(len(l.hints)-hintProbes) >> 32
	slots := l.hints[first:][:hintProbes]
	for i := range slots {
		h := slots[i].Load()
		if h == 0 || h&^mask == tag {
			return &slots[i], tag, int(h&mask) - 1
		}
	}
	return &slots[hash%hintProbes], tag, -1
}

// Finder finds series in blocks by their exact labels. The zero value is ready to use.
type Finder struct {
	builder labels.ScratchBuilder
	other   labels.Labels
}

// Find returns the ref of a series in b, which must be pinned, and sets metas to its chunks. It
// returns 0 if there is no such series.
func (f *Finder) Find(b *Block, ls labels.Labels, metas *[]chunks.Meta) (storage.SeriesRef, error) {
	x, err := b.OpenIndex()
	if err != nil {
		return 0, err
	}
	defer x.Close()
	l, err := b.loadSeriesList(x.Index)
	if err != nil {
		return 0, err
	}
	slot, tag, guess := l.hint(ls.Hash())
	lo, hi := 0, len(l.refs)
	for step := 0; lo < hi; step++ {
		i := (lo + hi) / 2
		if guess >= 0 && step < 2 { // The hint and its predecessor also confirm that a series is absent.
			i = min(max(guess-step, lo), hi-1)
		}
		ref := storage.SeriesRef(l.refs[i])
		if err := x.Series(ref, &f.builder, nil); err != nil {
			return 0, err
		}
		f.builder.Overwrite(&f.other)
		switch order := labels.Compare(f.other, ls); {
		case order < 0:
			lo = i + 1
		case order > 0:
			hi = i
		default:
			slot.Store(tag | uint32(i+1))
			return ref, x.ChunkMetas(ref, nil, metas)
		}
	}
	slot.Store(tag | uint32(lo+1))
	return 0, nil
}
