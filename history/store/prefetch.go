// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/internal/panics"
	"github.com/deucaliondb/deucalion/storage/querier"
)

const (
	// maxBatchPages and maxBatchSeries limit one prefetch batch of a block.
	maxBatchPages  = 64
	maxBatchSeries = 4096
	// sharedPages is the number of pages that a batch usually shares with the previous one.
	sharedPages = 2
	// All queries together prefetch about 1/prefetchShare of the page cache.
	prefetchShare = 3
	// estimatedChunkSize is the assumed size of a chunk, which the index does not record. The rest
	// of a longer chunk is fetched when the chunk is read.
	estimatedChunkSize = 1 << 10
	// refSize converts a series reference to its byte offset in the index.
	refSize = 16
)

// prefetchBudget divides the page cache among the blocks that queries have open.
type prefetchBudget struct {
	cache   *Cache
	readers atomic.Int64
}

// share returns the number of pages that one query may prefetch from one block.
func (b *prefetchBudget) share() int { return b.shareAmong(1) }

// shareAmong is like share, but assumes at least that many readers.
func (b *prefetchBudget) shareAmong(readers int) int {
	return b.cache.Capacity() / prefetchShare / max(readers, int(b.readers.Load()))
}

// batchPages returns the size of a batch. A share holds one that is read and one that is fetched.
func (b *prefetchBudget) batchPages() int { return max(1, min(b.share()/2, maxBatchPages)) }

// batch is a run of selected series whose pages are pinned in the cache.
type batch struct {
	end           storage.SeriesRef // exclusive
	series, pages int
	unpins        []func()
}

func (b batch) unpin() {
	for _, unpin := range b.unpins {
		unpin()
	}
}

// prefetch loads the matching series into the cache to find out whether the block is readable. It
// stops at the reader's limit or after maxPages, because further pages could be evicted before the
// query reads them.
func (r *reader) prefetch(s *querier.Source, ms []*labels.Matcher, maxPages int, withChunks bool) error {
	// The call sorts its argument.
	p, err := tsdb.PostingsForMatchers(r.ctx, s.Index, slices.Clone(ms)...)
	if err != nil {
		return err
	}
	maxSeries := cmp.Or(r.limit, math.MaxInt)
	if r.cache.Unavailable() { // Any page that is not cached would fail the query.
		maxPages = math.MaxInt
	}
	list := &refList{postings: p}
	for next := list.first(0); next != endRef && maxSeries > 0 && maxPages >= 0; {
		b, err := r.fetchBatch(list.from(next, min(maxSeries, maxBatchSeries)), min(maxPages, maxBatchPages), withChunks)
		b.unpin()
		if err != nil {
			return err
		}
		list.refs = list.refs[b.series:]
		next, maxSeries, maxPages = list.first(b.end), maxSeries-b.series, maxPages-b.pages
	}
	return p.Err()
}

// fetchBatch loads the index entries, and the chunks if withChunks is set, of as many of the series
// as fit in maxPages, but of at least one. The batch is valid even if there is an error.
func (r *reader) fetchBatch(refs []storage.SeriesRef, maxPages int, withChunks bool) (batch, error) {
	if last := refs[len(refs)-1]; int64(last)*refSize >= r.block.index.Size {
		return batch{end: last + 1, series: len(refs)}, fmt.Errorf("%w: series %d is outside the index", ErrCorrupt, last)
	}
	want, n := pageSet{}, 0
	for n < len(refs) && (n == 0 || want.size() < maxPages || entryPage(refs[n]) == entryPage(refs[n-1])) {
		want.add(r.block.index, entryPage(refs[n]))
		n++
	}
	b, err := r.pinAndFetch(refs[:n], want)
	if err != nil || !withChunks {
		return b, err
	}
	want, n, err = r.planChunks(refs[:n], maxPages)
	if err != nil {
		return b, err
	}
	defer b.unpin()
	return r.pinAndFetch(refs[:n], want)
}

// planChunks returns the pages of the first n series, whose chunks fill maxPages.
func (r *reader) planChunks(refs []storage.SeriesRef, maxPages int) (want pageSet, n int, err error) {
	defer panics.AsError(&err) // A readahead decodes the index on a goroutine of its own.
	var b labels.ScratchBuilder
	var metas []chunks.Meta
	x := indexReader{r.Index, r}
	for ; n < len(refs) && want.size() <= maxPages+sharedPages; n++ {
		if err := x.ChunkMetas(refs[n], &b, &metas); err != nil {
			return nil, 0, err
		}
		want.add(r.block.index, entryPage(refs[n]))
		r.addChunks(&want, metas)
	}
	return want, n, nil
}

// pinAndFetch returns a batch of the given series and pages. It skips pages that cannot be pinned,
// because they would be evicted and downloaded again, except in an outage, which it must report.
func (r *reader) pinAndFetch(refs []storage.SeriesRef, want pageSet) (batch, error) {
	b := batch{end: refs[len(refs)-1] + 1, series: len(refs), pages: want.size()}
	var all errgroup.Group
	for _, w := range want {
		slices.Sort(w.pages)
		list := slices.Compact(w.pages)
		unpin, pinned := r.cache.Pin(w.object, list)
		if pinned {
			b.unpins = append(b.unpins, unpin)
		}
		if pinned || r.cache.Unavailable() {
			all.Go(func() error { return r.cache.Fetch(r.ctx, w.object, list) })
		}
	}
	return b, all.Wait()
}

// isCached reports whether the chunks can be read without another request.
func (r *reader) isCached(metas []chunks.Meta) bool {
	var want pageSet
	r.addChunks(&want, metas)
	return !slices.ContainsFunc(want, func(w objectPages) bool { return !r.cache.Contains(w.object, w.pages) })
}

// addChunks adds the pages of the chunks that overlap the reader's range.
func (r *reader) addChunks(to *pageSet, metas []chunks.Meta) {
	for _, m := range metas {
		segment, at := chunks.BlockChunkRef(m.Ref).Unpack()
		if m.MaxTime < r.mint || m.MinTime > r.maxt || segment >= len(r.chunks) {
			continue
		}
		o := r.chunks[segment]
		last := int(min(int64(at)+estimatedChunkSize, o.Size-1) / PageSize)
		for n := at / PageSize; n <= last; n++ {
			to.add(o, n)
		}
	}
}

// entryPage returns the page of the index in which the entry of a series starts.
func entryPage(ref storage.SeriesRef) int { return int(int64(ref) * refSize / PageSize) }

// pageSet lists pages of a few objects.
type pageSet []objectPages

type objectPages struct {
	object *Object
	pages  []int
}

// add adds page n unless it is one of the latest two, which covers chunks that cross a page boundary.
func (s *pageSet) add(o *Object, n int) {
	for i := range *s {
		if w := &(*s)[i]; w.object == o {
			if !slices.Contains(w.pages[max(0, len(w.pages)-2):], n) {
				w.pages = append(w.pages, n)
			}
			return
		}
	}
	*s = append(*s, objectPages{o, []int{n}})
}

func (s pageSet) size() (n int) {
	for _, w := range s {
		n += len(w.pages)
	}
	return n
}
