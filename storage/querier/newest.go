// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// An instant query only needs the newest sample of each series, but may select very many series.
// The code in this file skips older chunks as early as possible.

// surelyAfter reports whether the series is known to have a sample in the range of in, and to have
// only samples after t.
func (s *series) surelyAfter(t int64, in *trimSet) bool {
	p := &s.parts[0]
	if p.set.source.Gone != nil || len(p.chunks) == 0 || p.mint <= t {
		return false
	}
	last := p.chunks[len(p.chunks)-1]
	// A chunk has samples at its min and max times.
	return last.MinTime >= in.mint || last.MaxTime <= in.maxt
}

// seekNewest positions the iterator so that it yields only the newest sample in the range.
func (i *iterator) seekNewest() {
	parts := i.parts
	for k := len(parts) - 1; k >= 0 && !i.ready && i.failure() == nil; k-- {
		i.parts = parts[k : k+1]
		i.openPart()
		all := i.chunks
		for n := len(all) - 1; n >= 0 && !i.ready && i.failure() == nil; n-- {
			i.ready = i.newestIn(all[n : n+1])
		}
	}
	i.chunks, i.parts = nil, nil
	if !i.ready {
		i.vt, i.fast = chunkenc.ValNone, nil
	}
}

// newestIn moves to the newest sample in the range within the single chunk in one, and reports
// whether there is such a sample.
func (i *iterator) newestIn(one []chunks.Meta) bool {
	i.chunks = one
	if !i.openChunk() {
		return false
	}
	var newest int64
	switch {
	case i.Iterator == i.xor:
		i.vt = i.xor.seekLast(i.trim.maxt)
		return i.vt != chunkenc.ValNone && i.AtT() >= i.from
	case one[0].MinTime == one[0].MaxTime:
		newest = one[0].MinTime
	default:
		newest = i.from - 1
		for vt := i.Iterator.Seek(i.from); vt != chunkenc.ValNone && i.AtT() <= i.trim.maxt; vt = i.Iterator.Next() {
			newest = i.AtT()
		}
		i.chunks = one
		if i.raw.Err() != nil || newest < i.from || !i.openChunk() {
			return false
		}
	}
	i.vt = i.Iterator.Seek(newest)
	return i.vt != chunkenc.ValNone && i.AtT() >= i.from && i.AtT() <= i.trim.maxt
}
