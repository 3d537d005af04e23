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
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/view"
)

const (
	// aheadBytes is how much of the chunks of a block is fetched before a query gets there, aheadSeries for how many series.
	aheadBytes  = 4 << 20
	aheadSeries = 4096
	// chunkGuess is how long a chunk is taken to be. The rest of a longer one is fetched when it is read.
	chunkGuess = 1 << 10
	// refSize is the unit of references in an index.
	refSize = 16
)

// fetchAhead gives postings back whose series, and their chunks if withChunks, are fetched in time: the next part while one is read.
func (r *reader) fetchAhead(p index.Postings, withChunks bool) index.Postings {
	refs, err := index.ExpandPostings(p)
	if err != nil {
		return index.ErrPostings(err)
	}
	a := &aheadPostings{r: r, refs: refs, at: -1, withChunks: withChunks}
	if len(refs) > 0 {
		a.begin(0)
	}
	return a
}

// prefetch loads the index entries and chunks of all matching series into the cache.
func (r *reader) prefetch(s *view.Source, ms []*labels.Matcher) error {
	p, err := tsdb.PostingsForMatchers(r.ctx, s.Index, slices.Clone(ms)...) // it sorts the matchers
	if err != nil {
		return err
	}
	refs, err := index.ExpandPostings(p)
	for err == nil && len(refs) > 0 {
		var n int
		n, err = r.fetch(refs[:min(len(refs), aheadSeries)], true)
		refs = refs[n:]
	}
	return err
}

type aheadPostings struct {
	r          *reader
	refs       []storage.SeriesRef
	at         int
	withChunks bool

	until int      // all before was fetched, or cannot be
	next  chan int // tells until where the next part was
	err   error
}

// begin fetches a part from the series at i on. An error is met again when the series is read.
func (a *aheadPostings) begin(i int) {
	next := make(chan int, 1)
	a.next = next
	a.r.ahead.Go(func() {
		some := a.refs[i:min(len(a.refs), i+aheadSeries)]
		n, err := a.r.fetch(some, a.withChunks)
		if err != nil {
			n = len(some)
		}
		next <- i + n
	})
}

// Next implements index.Postings.
func (a *aheadPostings) Next() bool {
	if a.err != nil || a.at+1 >= len(a.refs) {
		return false
	}
	if a.at++; a.at < a.until {
		return true
	}
	select {
	case a.until = <-a.next:
	case <-a.r.ctx.Done():
		a.err = context.Cause(a.r.ctx)
		return false
	}
	if a.until < len(a.refs) {
		a.begin(a.until)
	}
	return true
}

// Seek implements index.Postings.
func (a *aheadPostings) Seek(v storage.SeriesRef) bool {
	for a.at < 0 || a.refs[a.at] < v {
		if !a.Next() {
			return false
		}
	}
	return true
}

// At implements index.Postings.
func (a *aheadPostings) At() storage.SeriesRef { return a.refs[a.at] }

// Err implements index.Postings.
func (a *aheadPostings) Err() error { return a.err }

// fetch brings the index entries of series here, and the chunks of as many of them as aheadBytes allows, at least of one. It returns how many.
func (r *reader) fetch(refs []storage.SeriesRef, withChunks bool) (n int, err error) {
	defer catch(&err)
	var want []int
	for _, ref := range refs {
		want = with(want, int(int64(ref)*refSize/pages.Size))
	}
	if err := r.cache.Fetch(r.ctx, r.block.index, want); err != nil || !withChunks {
		return len(refs), err
	}
	segments := make([][]int, len(r.chunks))
	total := 0
	var b labels.ScratchBuilder
	var metas []chunks.Meta
	only := index.Decoder{LookupSymbol: func(context.Context, uint32) (string, error) { return "", nil }} // the labels do not matter
	for ; n < len(refs) && total < aheadBytes; n++ {
		d := encoding.NewDecbufUvarintAt(r.text, int(refs[n])*refSize, durable.Castagnoli)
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
			for k := at / pages.Size; k <= int(min(int64(at)+chunkGuess, r.chunks[segment].Size-1)/pages.Size); k++ {
				segments[segment] = with(segments[segment], k)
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

// with adds a page unless it is the last one.
func with(list []int, n int) []int {
	if len(list) > 0 && list[len(list)-1] == n {
		return list
	}
	return append(list, n)
}
