// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"cmp"
	"context"
	"slices"
	"sort"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/tsdb/tombstones"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Chunk metas and series are allocated in batches. The batches grow up to these sizes, because most
// selectors match only a few series.
const (
	metaBatchSize   = 512
	seriesBatchSize = 64
)

// Source is a memtable or a block, as seen by one query.
//
// It replaces TSDB's block querier, which reads every chunk between two requested samples, although
// a graph over weeks needs few of them, and which passes each sample through more layers of
// iterators.
type Source struct {
	Index            tsdb.IndexReader
	Chunks           tsdb.ChunkReader
	MinTime, MaxTime int64 // Inclusive bounds of the samples.
	// Gone returns the deleted intervals of a series. Callers do not modify the result. Gone is nil
	// if the source has no deletes.
	Gone func(storage.SeriesRef, labels.Labels) (tombstones.Intervals, error)
	// Rank breaks ties between sources that have a sample at the same timestamp. The lower rank
	// wins, and among equal ranks the source that comes first in Querier.Sources.
	Rank uint64
	// Held is the maximum number of chunk metas that Select keeps in memory per series. For a
	// series with more, they are looked up again when it is iterated. This bounds memory, because a
	// query holds all its series at once and a series has thousands of chunks per year.
	Held int
	// Ahead, if set, wraps postings to prefetch the index entry of each series shortly before it is
	// read, and also its chunks if withChunks is true. The result may implement
	// seriesutil.ChunkPrefetcher.
	Ahead func(p index.Postings, withChunks bool) index.Postings
	// Mapped is true for a block, whose Index returns copies of its strings. It must be false for a
	// memtable, whose reader assigns labels in a form that Overwrite does not see.
	Mapped bool
}

// Select returns the matching series that have chunks in the closed range [mint, maxt], sorted by
// labels. The chunks may extend beyond the range.
func (s *Source) Select(ctx context.Context, mint, maxt int64, ms ...*labels.Matcher) storage.SeriesSet {
	return s.find(ctx, mint, maxt, false, ms...)
}

// find implements Select. If newest is set, only the newest sample of each series is needed, and
// older chunks may be omitted.
func (s *Source) find(ctx context.Context, mint, maxt int64, newest bool, ms ...*labels.Matcher) *sourceSet {
	if s.MaxTime < mint || maxt < s.MinTime { // A selector may need only a part of the querier's range.
		return &sourceSet{source: s, postings: index.EmptyPostings()}
	}
	// Clone, because PostingsForMatchers sorts its arguments.
	p, err := tsdb.PostingsForMatchers(ctx, s.Index, slices.Clone(ms)...)
	if err != nil {
		return &sourceSet{err: err, postings: index.EmptyPostings()}
	}
	out := &sourceSet{source: s, index: s.Index, mint: mint, maxt: maxt, newest: newest && s.Gone == nil, arena: seriesutil.ArenaFromContext(ctx)}
	if x, ok := out.index.(seriesutil.ArenaUser); ok && out.arena != nil {
		out.index = x.WithArena(out.arena)
	}
	out.postings = s.withPrefetch(out.index.SortedPostings(p), true)
	out.prefetcher, _ = out.postings.(seriesutil.ChunkPrefetcher)
	if x, ok := out.index.(seriesutil.NewestReader); ok && out.newest {
		out.index = x.Newest(mint, maxt)
	} else if ok {
		out.index = x.Within(mint, maxt)
	}
	out.cache, _ = s.Index.(seriesutil.LabelCacher)
	return out
}

func (s *Source) withPrefetch(p index.Postings, withChunks bool) index.Postings {
	if s.Ahead == nil {
		return p
	}
	return s.Ahead(p, withChunks)
}

// sourceSet is the storage.SeriesSet of the matching series in one Source.
type sourceSet struct {
	source      *Source
	index       tsdb.IndexReader
	cache       seriesutil.LabelCacher // May be nil.
	cacheCursor int                    // Cursor for seriesutil.LabelCacher.Known.
	mint, maxt  int64
	newest      bool // Only the chunk with the newest sample is needed.
	postings    index.Postings
	prefetcher  seriesutil.ChunkPrefetcher // May be nil.
	position    int                        // Index of the source in Querier.Sources.
	loadOrder   int                        // A mergeSet loads the copies of a series in this order.

	ref          storage.SeriesRef
	key          labels.Labels // Labels of the current series.
	keyIsScratch bool          // Whether key points into scratch, which the next series overwrites.
	decoded      bool          // Whether b and metas hold the current series.
	b            labels.ScratchBuilder
	scratch      labels.Labels
	metas        []chunks.Meta

	arena      *seriesutil.Arena // May be nil.
	loaded     int               // Number of series so far.
	freeMetas  []chunks.Meta     // Unused remainder of the current batch of chunk metas.
	freeSeries []series          // Unused remainder of the current batch of series.
	reused     *series           // Takes the place of the batches under seriesutil.SinglePass.
	cur        *series
	err        error
}

// overlappingChunks returns the chunks that overlap [mint, maxt]. metas must be in time order.
func overlappingChunks(metas []chunks.Meta, mint, maxt int64) []chunks.Meta {
	from := sort.Search(len(metas), func(i int) bool { return metas[i].MaxTime >= mint })
	to := from + sort.Search(len(metas)-from, func(i int) bool { return metas[from+i].MinTime > maxt })
	return metas[from:to]
}

// Next implements storage.SeriesSet.
func (s *sourceSet) Next() bool {
	for s.advance() {
		if s.cur = s.load(); s.cur != nil {
			s.cur.labels = s.labels()
			return true
		}
	}
	return false
}

// advance moves to the next matching series and loads its labels.
func (s *sourceSet) advance() bool {
	if s.err != nil || !s.postings.Next() {
		return false
	}
	s.ref, s.decoded, s.keyIsScratch = s.postings.At(), false, false
	if s.cache != nil {
		var ok bool
		if s.key, s.cacheCursor, ok = s.cache.Known(s.ref, s.cacheCursor); ok {
			return true
		}
	}
	if !s.decode() {
		return false
	}
	// Avoid allocating the labels. Most series are in other sources too, and one of those can
	// supply them.
	if s.keyIsScratch = s.source.Mapped; s.keyIsScratch {
		s.b.Overwrite(&s.scratch)
		s.key = s.scratch
	} else {
		s.key = s.b.Labels()
	}
	return true
}

func (s *sourceSet) decode() bool {
	s.decoded = true
	s.err = s.index.Series(s.ref, &s.b, &s.metas)
	return s.err == nil
}

// decodeMetas is like decode if the labels are known.
func (s *sourceSet) decodeMetas() bool {
	x, ok := s.index.(seriesutil.MetaReader)
	if !ok {
		return s.decode()
	}
	s.err = x.ChunkMetas(s.ref, &s.b, &s.metas)
	return s.err == nil
}

// labels returns the labels of the current series in a form that the caller may retain.
func (s *sourceSet) labels() labels.Labels {
	if s.keyIsScratch && s.reused == nil {
		return s.b.Labels()
	}
	return s.key
}

// load returns the current series without its labels. It returns nil on error, or if the series has
// no samples in the range.
func (s *sourceSet) load() *series {
	if !s.decoded && !s.decodeMetas() {
		return nil
	}
	found := overlappingChunks(s.metas, s.mint, s.maxt)
	if len(found) == 0 {
		return nil
	}
	if s.newest {
		found = found[len(found)-1:]
	}
	var deleted tombstones.Intervals
	if s.source.Gone != nil {
		if deleted, s.err = s.source.Gone(s.ref, s.key); s.err != nil {
			return nil
		}
		found = slices.DeleteFunc(found, func(m chunks.Meta) bool {
			return (tombstones.Interval{Mint: m.MinTime, Maxt: m.MaxTime}).IsSubrange(deleted)
		})
		// All samples are deleted. Whether the chunks still exist depends on this node's
		// compactions and must not affect the result.
		if len(found) == 0 {
			return nil
		}
	}
	p := part{set: s, ref: s.ref, mint: found[0].MinTime, maxt: found[len(found)-1].MaxTime, hasSample: s.hasVisibleBound(found, deleted)}
	if s.reused != nil {
		p.chunks = found
		return s.reused.setPart(p)
	}
	s.loaded++
	if len(found) <= s.source.Held {
		p.chunks = seriesutil.Take(s.arena, &s.freeMetas, len(found), min(2*s.loaded*len(found), metaBatchSize))
		copy(p.chunks, found)
	} else if len(found) == 1 && found[0].Chunk == nil {
		p.onlyChunk = found[0].Ref
	}
	return seriesutil.Take(s.arena, &s.freeSeries, 1, min(2*s.loaded, seriesBatchSize))[0].setPart(p)
}

// setPart makes p the only part of s, and returns s.
func (s *series) setPart(p part) *series {
	s.one[0], s.trim = p, noTrim
	s.parts = s.one[:]
	return s
}

// hasVisibleBound reports whether the first or last sample of any chunk is in the range and is not
// deleted.
func (s *sourceSet) hasVisibleBound(metas []chunks.Meta, deleted tombstones.Intervals) bool {
	visible := func(t int64) bool {
		return s.mint <= t && t <= s.maxt && !(tombstones.Interval{Mint: t, Maxt: t}).IsSubrange(deleted)
	}
	for i := range metas {
		if visible(metas[i].MaxTime) || visible(metas[i].MinTime) {
			return true
		}
	}
	return false
}

// At implements storage.SeriesSet.
func (s *sourceSet) At() storage.Series { return s.cur }

// Err implements storage.SeriesSet.
func (s *sourceSet) Err() error { return cmp.Or(s.err, s.postings.Err()) }

// Warnings implements storage.SeriesSet.
func (*sourceSet) Warnings() annotations.Annotations { return nil }

// part is the portion of a series that is stored in one source.
type part struct {
	set        *sourceSet
	ref        storage.SeriesRef
	mint, maxt int64         // Bounds of the chunks that overlap the query range.
	hasSample  bool          // Whether the index alone proves that there is a sample in the range.
	chunks     []chunks.Meta // Nil if there are more than Source.Held.
	// onlyChunk, unless it is 0, is the part's single chunk. It saves a second index lookup, which
	// misses the CPU's caches if consecutive series come from different blocks.
	onlyChunk chunks.ChunkRef
}
