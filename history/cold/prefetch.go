// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cold

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/index"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/history/pages"
	"github.com/deucaliondb/deucalion/internal/query/scheduler"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/view"
)

const (
	// prefetchBytes and prefetchSeries limit one prefetch batch of a block, in chunk bytes and in
	// series.
	prefetchBytes  = 4 << 20
	prefetchSeries = 4096
	// estimatedChunkSize is the assumed size of a chunk, which the index does not record. The rest
	// of a longer chunk is fetched when the chunk is read.
	estimatedChunkSize = 1 << 10
	// refSize converts a series reference to its byte offset in the index.
	refSize = 16
)

// prefetchPostings wraps p so that the index entries of its series, and their chunks if withChunks
// is set, are fetched in batches. The next batch is fetched while the current one is read.
func (r *reader) prefetchPostings(p index.Postings, withChunks bool) index.Postings {
	refs, err := index.ExpandPostings(p)
	if err != nil {
		return index.ErrPostings(err)
	}
	a := &prefetchingPostings{r: r, refs: refs, at: -1, withChunks: withChunks}
	if len(refs) > 0 {
		a.startBatch(0)
	}
	return a
}

// prefetch loads the index entries and chunks of all matching series into the cache.
func (r *reader) prefetch(s *view.Source, ms []*labels.Matcher) error {
	// The call sorts its argument.
	p, err := tsdb.PostingsForMatchers(r.ctx, s.Index, slices.Clone(ms)...)
	if err != nil {
		return err
	}
	refs, err := index.ExpandPostings(p)
	for err == nil && len(refs) > 0 {
		var n int
		n, err = r.fetch(refs[:min(len(refs), prefetchSeries)], true)
		refs = refs[n:]
	}
	return err
}

type prefetchingPostings struct {
	r          *reader
	refs       []storage.SeriesRef
	at         int
	withChunks bool

	until int      // prefetching of refs[:until] has finished or failed
	next  chan int // receives the end of the batch in flight
	err   error
}

// startBatch prefetches a batch that starts at refs[i]. It ignores errors, because the query hits
// the same error when it reads the series.
func (a *prefetchingPostings) startBatch(i int) {
	next := make(chan int, 1)
	a.next = next
	a.r.prefetches.Go(func() {
		some := a.refs[i:min(len(a.refs), i+prefetchSeries)]
		n, err := a.r.fetch(some, a.withChunks)
		if err != nil {
			n = len(some)
		}
		next <- i + n
	})
}

// Next implements index.Postings.
func (a *prefetchingPostings) Next() bool {
	if a.err != nil || a.at+1 >= len(a.refs) {
		return false
	}
	if a.at++; a.at < a.until {
		return true
	}
	defer scheduler.Block(a.r.ctx)()
	select {
	case a.until = <-a.next:
	case <-a.r.ctx.Done():
		a.err = context.Cause(a.r.ctx)
		return false
	}
	if a.until < len(a.refs) {
		a.startBatch(a.until)
	}
	return true
}

// Seek implements index.Postings.
func (a *prefetchingPostings) Seek(v storage.SeriesRef) bool {
	for a.at < 0 || a.refs[a.at] < v {
		if !a.Next() {
			return false
		}
	}
	return true
}

// At implements index.Postings.
func (a *prefetchingPostings) At() storage.SeriesRef { return a.refs[a.at] }

// Err implements index.Postings.
func (a *prefetchingPostings) Err() error { return a.err }

// fetch loads the index entries of the series into the cache. If withChunks is set, it also loads
// the chunks of as many series as fit in prefetchBytes, but of at least one. It returns the number
// of series that are complete.
func (r *reader) fetch(refs []storage.SeriesRef, withChunks bool) (n int, err error) {
	defer catch(&err)
	var want []int
	for _, ref := range refs {
		want = appendPage(want, int(int64(ref)*refSize/pages.Size))
	}
	if err := r.cache.Fetch(r.ctx, r.block.index, want); err != nil || !withChunks {
		return len(refs), err
	}
	segments := make([][]int, len(r.chunks))
	total := 0
	var b labels.ScratchBuilder
	var metas []chunks.Meta
	// Only the chunk metadata is needed, so skip the symbol lookups.
	only := index.Decoder{LookupSymbol: func(context.Context, uint32) (string, error) { return "", nil }}
	for ; n < len(refs) && total < prefetchBytes; n++ {
		d := encoding.NewDecbufUvarintAt(r.data, int(refs[n])*refSize, durable.Castagnoli)
		if d.Err() != nil {
			return n, d.Err()
		}
		if err := only.Series(d.Get(), &b, &metas); err != nil {
			return n, err
		}
		for _, m := range metas {
			segment, at := chunks.BlockChunkRef(m.Ref).Unpack()
			if m.MaxTime < r.mint || m.MinTime > r.maxt || segment >= len(segments) {
				continue
			}
			have := len(segments[segment])
			for k := at / pages.Size; k <= int(min(int64(at)+estimatedChunkSize, r.chunks[segment].Size-1)/pages.Size); k++ {
				segments[segment] = appendPage(segments[segment], k)
			}
			total += (len(segments[segment]) - have) * pages.Size
		}
	}
	var all errgroup.Group
	for i, want := range segments {
		all.Go(func() error {
			slices.Sort(want)
			return r.cache.Fetch(r.ctx, r.chunks[i], slices.Compact(want))
		})
	}
	return n, all.Wait()
}

// appendPage appends page n unless the list already ends with it.
func appendPage(list []int, n int) []int {
	if len(list) > 0 && list[len(list)-1] == n {
		return list
	}
	return append(list, n)
}
