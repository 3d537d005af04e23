// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

import (
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
)

// These are the optional methods of index readers, postings and chunks, which the packages storage
// and storage/querier find by type assertion. Each implementation has a compile-time check, because
// a changed method would otherwise disable its shortcut silently.

// Prober is an index reader with shortcuts for label and series calls.
type Prober interface {
	// Witnesses returns a function that returns any series with the given value of a label, or 0 if
	// it finds none. The values must be passed in ascending order.
	Witnesses(name string) func(value string) storage.SeriesRef
	// ValuePostings returns a function that returns the series with the given value of a label,
	// usually without an allocation. Its result is valid until the next call. The values must be
	// passed in ascending order.
	ValuePostings(name string) func(value string) index.Postings
	// SurelyHasSample reports whether a series is known to have a sample in the closed range,
	// without decoding labels or chunks. It ignores deletes.
	SurelyHasSample(ref storage.SeriesRef, mint, maxt int64) bool
	// NameCache returns the cache of the index, and a ref that none of its series exceeds yet.
	NameCache() (_ *NameCache, last storage.SeriesRef)
}

// LazySorter is an index reader whose postings are not in label order, and that can return the
// first of them without sorting all.
type LazySorter interface {
	// LazilySortedPostings is like SortedPostings. p must be the postings of ms.
	LazilySortedPostings(p index.Postings, ms []*labels.Matcher) index.Postings
}

// RangeTester is an index reader that caches when the series of label values have samples.
type RangeTester interface {
	RangeTest(name string, numValues int, mint, maxt int64, search SampleSearch) func(position int, value string) (has, known bool)
}

// SampleSearch returns the time of any sample that a series has in the range of a RangeTest.
type SampleSearch func(storage.SeriesRef) (t int64, found bool)

// NewestReader is an index reader that can skip older samples itself.
type NewestReader interface {
	// Newest returns an index reader for queries that only need the newest sample of each series in
	// the closed range [mint, maxt].
	Newest(mint, maxt int64) tsdb.IndexReader
	// Within returns an index reader for queries that need all samples in that range.
	Within(mint, maxt int64) tsdb.IndexReader
}

// ArenaUser is an index reader that can take the memory for its results from an arena.
type ArenaUser interface {
	WithArena(*Arena) tsdb.IndexReader
}

// LabelCacher is an index reader that may have the labels of some series cached in memory.
type LabelCacher interface {
	// Known returns the cached labels of a series, if there are any. at is a cursor: pass 0 first,
	// and then the value that the previous call returned.
	Known(ref storage.SeriesRef, at int) (ls labels.Labels, now int, ok bool)
}

// MetaReader is an index reader that can skip the labels of a series.
type MetaReader interface {
	// ChunkMetas is like Series, but uses the builder only as scratch space.
	ChunkMetas(storage.SeriesRef, *labels.ScratchBuilder, *[]chunks.Meta) error
}

// MatchSeries is the function that a BlockSizer uses to compare a series with known labels.
type MatchSeries = func(storage.SeriesRef, labels.Labels, []uint32, *[]chunks.Meta) []uint32

// BlockSizer is the index reader of a block, with shortcuts for querier.Querier.ScanSizes.
type BlockSizer interface {
	SeriesMatcher() MatchSeries
	ChunkLengths() func(chunks.ChunkRef) int
}

// ChunkPrefetcher is a postings list that follows the reading of its series. PromQL selects all
// series before it reads any, so a cache may be too small to prefetch during the selection alone.
type ChunkPrefetcher interface {
	// WillRead is called before the chunks of a series are read, possibly by several goroutines.
	WillRead(storage.SeriesRef, []chunks.Meta)
}

// ChunkCopier is a chunk reader that can copy a chunk into a reused buffer. It returns the encoding
// and the data of the chunk.
type ChunkCopier interface {
	CopyChunk(ref chunks.ChunkRef, buf *[]byte) (chunkenc.Encoding, []byte, error)
}

// MergedChunk is a memtable's series with out-of-order samples.
type MergedChunk interface{ Parts() []chunks.Meta }

// MaxTailSamples is the most samples in an XORTail.
const MaxTailSamples = 64

// XORTail is the end of an XOR chunk, which only the iterators of storage/querier can read. It has
// one more sample than changes. Those are decoded forwards, and then applied backwards.
type XORTail struct {
	chunkenc.Chunk // Always nil. Embedded so that an XORTail fits into chunks.Meta.

	Data              []byte
	SkippedBits       uint8 // At the start of Data.
	Leading, Trailing uint8 // Zero bits on each side of the XOR window before the first change.
	Changes           uint8

	LastTime, LastInterval int64
	LastValue              uint64
}

// Encoding implements chunkenc.Chunk.
func (*XORTail) Encoding() chunkenc.Encoding { return chunkenc.EncXOR }
