// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"
	"math"
	"slices"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
)

// endRef is greater than the reference of any series.
const endRef = storage.SeriesRef(math.MaxUint64)

// refList expands postings only as far as they are needed.
type refList struct {
	postings  index.Postings
	refs      []storage.SeriesRef
	exhausted bool
}

// from returns the first n references that are at least ref, or fewer at the end of the list.
func (l *refList) from(ref storage.SeriesRef, n int) []storage.SeriesRef {
	i, _ := slices.BinarySearch(l.refs, ref)
	if i < len(l.refs) {
		ref = l.refs[len(l.refs)-1] + 1
	}
	for len(l.refs) < i+n && !l.exhausted {
		l.exhausted = !l.postings.Next()
		if !l.exhausted && l.postings.At() >= ref {
			// Raising ref keeps the list sorted even if a malformed index is not.
			l.refs, ref = append(l.refs, l.postings.At()), l.postings.At()+1
		}
	}
	return l.refs[i:min(i+n, len(l.refs))]
}

// first returns the first reference that is at least ref, or endRef.
func (l *refList) first(ref storage.SeriesRef) storage.SeriesRef {
	if refs := l.from(ref, 1); len(refs) > 0 {
		return refs[0]
	}
	return endRef
}

// between returns the expanded references in [from, to).
func (l *refList) between(from, to storage.SeriesRef) []storage.SeriesRef {
	i, _ := slices.BinarySearch(l.refs, from)
	n, _ := slices.BinarySearch(l.refs[i:], to)
	return l.refs[i : i+n]
}

// prefetchingPostings drives two read-ahead windows over the selected series of a block. One follows
// the selection, and the other the reading of the samples, which may come much later.
type prefetchingPostings struct {
	r       *reader
	list    *refList
	entries *readahead
	samples *readahead // nil if the caller reads no chunks
	// deferred is set once the selection has left the window of the samples behind.
	deferred bool

	ready []storage.SeriesRef // the current series, and the prefetched ones that follow it
	next  storage.SeriesRef   // lower bound of the series after ready
	err   error
}

// prefetchPostings implements querier.Source.Ahead.
func (r *reader) prefetchPostings(p index.Postings, withChunks bool) index.Postings {
	r.aheadMu.Lock()
	defer r.aheadMu.Unlock()
	list := &refList{postings: p}
	if list.first(0) == endRef {
		return index.ErrPostings(p.Err())
	}
	out := &prefetchingPostings{r: r, list: list, entries: startReadahead(r, list, false)}
	if withChunks {
		out.samples = startReadahead(r, list, true)
	}
	return out
}

// Next implements index.Postings.
func (p *prefetchingPostings) Next() bool {
	if len(p.ready) > 1 {
		p.ready = p.ready[1:]
		return true
	}
	return p.refill(p.next)
}

// Seek implements index.Postings.
func (p *prefetchingPostings) Seek(ref storage.SeriesRef) bool {
	i, _ := slices.BinarySearch(p.ready, ref)
	p.ready = p.ready[i:]
	return len(p.ready) > 0 || p.refill(max(ref, p.next))
}

// refill moves to the first series at or after ref, and waits for its batch.
func (p *prefetchingPostings) refill(ref storage.SeriesRef) bool {
	p.r.aheadMu.Lock()
	defer p.r.aheadMu.Unlock()
	p.ready, p.next, ref = nil, endRef, p.list.first(ref)
	if ref == endRef {
		p.entries.releaseBefore(endRef)
		p.err = p.list.postings.Err()
		return false
	}
	p.entries.slideTo(ref, nil)
	p.next = p.entries.batchEnd(ref)
	switch {
	case p.samples == nil:
		p.list.refs = p.list.between(ref, endRef)
	case p.deferred:
	case p.samples.growTo(ref):
		p.next = min(p.next, p.samples.batchEnd(ref))
	default:
		p.deferred = true
	}
	p.ready, p.err = p.list.between(ref, p.next), context.Cause(p.r.ctx)
	return p.err == nil
}

// At implements index.Postings.
func (p *prefetchingPostings) At() storage.SeriesRef { return p.ready[0] }

// Err implements index.Postings.
func (p *prefetchingPostings) Err() error { return p.err }

// WillRead is called by package querier before it reads the given chunks of a series.
func (p *prefetchingPostings) WillRead(ref storage.SeriesRef, metas []chunks.Meta) {
	p.r.aheadMu.Lock()
	defer p.r.aheadMu.Unlock()
	p.samples.slideTo(ref, metas)
}
