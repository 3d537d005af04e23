// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"cmp"
	"slices"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/internal/cpu"
)

// maxWindows limits the windows of one reader that pin pages, because callers abandon postings
// without notice.
const maxWindows = 8

// readahead is a sliding window over the selected series of a block. The pages of the series in the
// window are pinned in the cache, so a query of any size downloads them only once. The next batch is
// fetched while the last one is read.
//
// It never affects a result: a page that it has not fetched is fetched when it is read, and errors
// are reported then.
//
// All methods require reader.aheadMu, which they release while they wait.
type readahead struct {
	r          *reader
	list       *refList
	withChunks bool

	from, to storage.SeriesRef // The window is [from, to). to is the first series of the next batch.
	batches  []batch
	pages    int           // total of batches
	loading  chan struct{} // closed when the batch in flight has been added; nil if there is none
	// Limits of the next batch. nextPages shrinks when reads jump, and grows when they are sequential.
	nextSeries, nextPages int
}

func startReadahead(r *reader, list *refList, withChunks bool) *readahead {
	first := list.first(0)
	a := &readahead{
		r: r, list: list, withChunks: withChunks, from: first, to: first,
		nextSeries: cmp.Or(r.limit, maxBatchSeries), nextPages: maxBatchPages,
	}
	a.startBatch()
	return a
}

// slideTo moves the start of the window to the batch of a series, and waits for that batch. The
// window does not jump to a series whose chunks are given and are cached, because parallel workers
// read slightly out of order.
func (a *readahead) slideTo(ref storage.SeriesRef, metas []chunks.Meta) {
	for started := false; ref < a.from || ref >= a.to; {
		jumps := ref != a.to
		if started || a.r.ctx.Err() != nil || jumps && metas != nil && a.r.isCached(metas) {
			return
		}
		if a.loading == nil {
			a.releaseBefore(endRef)
			if jumps {
				a.from, a.to, a.nextPages = ref, ref, max(1, a.nextPages/4)
			}
			a.startBatch()
			started = true
		}
		a.wait()
	}
	if ref >= a.batches[0].end {
		a.releaseBefore(ref)
		a.nextPages = min(2*a.nextPages, maxBatchPages)
	}
	if a.needsBatch(ref) {
		a.startBatch()
	}
}

// growTo extends the window to a series, and reports whether the block's share of the cache allows
// that.
func (a *readahead) growTo(ref storage.SeriesRef) bool {
	for {
		if a.needsBatch(ref) && a.pages+a.r.budget.batchPages() <= a.r.budget.share() {
			a.startBatch()
		}
		if ref < a.to || a.loading == nil || a.r.ctx.Err() != nil {
			return ref < a.to
		}
		a.wait()
	}
}

// needsBatch reports whether a caller that has reached ref will soon need the next batch.
func (a *readahead) needsBatch(ref storage.SeriesRef) bool {
	n := len(a.batches)
	reachedLast := n < 2 || ref >= a.batches[n-2].end
	mayStopEarlier := a.r.limit > 0 && ref < a.to
	return a.loading == nil && a.to != endRef && reachedLast && !mayStopEarlier
}

// batchEnd returns the end of the batch that contains ref. The result is always greater than ref.
func (a *readahead) batchEnd(ref storage.SeriesRef) storage.SeriesRef {
	for _, b := range a.batches {
		if ref < b.end {
			return b.end
		}
	}
	return ref + 1
}

// releaseBefore unpins the batches whose series are all before ref.
func (a *readahead) releaseBefore(ref storage.SeriesRef) {
	for len(a.batches) > 0 && a.batches[0].end <= ref {
		b := a.batches[0]
		b.unpin()
		a.from, a.pages, a.batches = b.end, a.pages-b.pages, a.batches[1:]
	}
}

func (a *readahead) startBatch() {
	r := a.r
	refs, maxPages := a.list.from(a.to, min(a.nextSeries, maxBatchSeries)), min(a.nextPages, r.budget.batchPages())
	a.loading = make(chan struct{})
	r.prefetches.Go(func() {
		b, _ := r.fetchBatch(refs, maxPages, a.withChunks)
		r.aheadMu.Lock()
		defer r.aheadMu.Unlock()
		a.add(b)
		close(a.loading)
		a.loading = nil
	})
}

func (a *readahead) add(b batch) {
	b.end = a.list.first(b.end)
	a.batches, a.pages = append(a.batches, b), a.pages+b.pages
	a.to, a.nextSeries = b.end, 2*b.series

	r := a.r
	r.windows = slices.DeleteFunc(r.windows, func(w *readahead) bool { return w == a || len(w.batches) == 0 })
	if len(r.windows) == maxWindows {
		r.windows[0].releaseBefore(endRef)
		r.windows = r.windows[1:]
	}
	r.windows = append(r.windows, a)
}

// wait waits for the batch in flight, or until the query is canceled.
func (a *readahead) wait() {
	loading := a.loading
	a.r.aheadMu.Unlock()
	defer a.r.aheadMu.Lock()
	defer cpu.Block(a.r.ctx)()
	select {
	case <-loading:
	case <-a.r.ctx.Done():
	}
}
