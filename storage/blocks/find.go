// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"context"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/index"
)

// minSearchHints is large enough for the series of all concurrent write requests.
const minSearchHints = 256

// seriesList supports a binary search for a label set. It is built on demand, because only
// out-of-order samples and retries need it.
type seriesList struct {
	refs []uint32 // An index stores its series in label order.
	// hints holds the results of recent searches as positions in refs, by label hash. A backlog has
	// many samples of each series, but often only one in each request, so there is a hint per series.
	hints []atomic.Uint32
}

func (x *indexReader) loadSeriesList() (*seriesList, error) {
	if l := x.list.Load(); l != nil {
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
	l.hints = make([]atomic.Uint32, max(len(l.refs), minSearchHints))
	x.list.Store(l)
	return l, nil
}

// Find returns the ref of the series with exactly these labels, or 0 if there is none.
func (x *indexReader) Find(ls labels.Labels) (storage.SeriesRef, error) {
	l, err := x.loadSeriesList()
	if err != nil {
		return 0, err
	}
	hint := &l.hints[ls.Hash()%uint64(len(l.hints))]
	guess := int(hint.Load())
	var b labels.ScratchBuilder
	var other labels.Labels
	lo, hi := 0, len(l.refs)
	for step := 0; lo < hi; step++ {
		i := (lo + hi) / 2
		if step < 2 { // The hint and its predecessor also confirm that a series is absent.
			i = min(max(guess-step, lo), hi-1)
		}
		ref := storage.SeriesRef(l.refs[i])
		if err := x.Series(ref, &b, nil); err != nil {
			return 0, err
		}
		b.Overwrite(&other)
		switch order := labels.Compare(other, ls); {
		case order < 0:
			lo = i + 1
		case order > 0:
			hi = i
		default:
			hint.Store(uint32(i))
			return ref, nil
		}
	}
	hint.Store(uint32(lo))
	return 0, nil
}
