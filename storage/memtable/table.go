// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package memtable implements the memtable of a storage.Store. It holds samples in memory, in TSDB's
// chunk formats.
//
// A Table does less than tsdb.Head, and so needs less CPU and memory. It has no WAL, and does not
// check time windows or reject duplicates, because the caller has already decided which samples to
// store. The caller also keeps the ref of each series, so appends never look up labels.
package memtable

import (
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/storage/compaction"
)

const (
	pageBits      = 10
	pageSize      = 1 << pageBits
	prefetchBatch = 64
)

// Table holds the samples of many series. A single goroutine, the writer, may call Add, Append,
// Commit and Rollback. Any number of goroutines may read concurrently.
type Table struct {
	postings postings
	byLabels labelIndex
	gaps     gapCache
	order    atomic.Pointer[[]uint32] // Cached result of ranks.
	ranking  sync.Mutex               // Keeps concurrent queries from each sorting the same new series.
	byRank   atomic.Pointer[[]uint32] // Inverse of order. Only limited series calls build it.
	unranked atomic.Int64             // Number of comparisons that sortFew has made without ranks.
	prepared atomic.Int64             // Number of series at the last call of Prepare.
	quiet    atomic.Int64             // Number of consecutive calls of Prepare that found few new series.
	size     indexSize
	series   atomic.Int64 // The number of series. It only counts those that are initialized.
	versions openVersions

	// These fields are only used by the writer.
	pending      []pending
	others       []Sample // Pending samples that have a histogram or a start timestamp.
	samples      int64
	prefetchSink int64 // Keeps the compiler from optimizing prefetch away.
	usage        Usage // Only the samples.
	// appenderBytes is the size of all histogram appenders. See LimitAppenders.
	appenderBytes, maxAppenderBytes int64

	// mu guards the fields below. Only the writer modifies them, so it may read them without the
	// lock.
	mu         sync.RWMutex
	pages      []*[pageSize]series // Pages never move, so pointers to series stay valid.
	chunks     int
	mint, maxt int64  // Inclusive bounds of all samples.
	commits    uint32 // Number of non-empty commits.
	mark       uint32 // The last commit included in the newest Mark.
	// marked holds the saved series states for the newest Mark until it is released. Its pages are
	// allocated on demand, because allocating them for a million series at once is slow.
	marked []*[pageSize]markedState
	// markedOOO holds the out-of-order chunks, as of the same Mark, of the series that have changed.
	markedOOO map[*outOfOrder][]chunkPrefix
}

// pending is an uncommitted sample. It is small and pointer-free because there are many of them.
type pending struct {
	ref   uint32
	other uint32 // One-based index into Table.others, or 0 for a plain float.
	t     int64
	v     float64
}

// New returns an empty Table.
func New() *Table {
	return &Table{postings: postings{names: map[string]*valueIndex{}}, mint: math.MaxInt64, maxt: math.MinInt64, maxAppenderBytes: math.MaxInt64}
}

// Add creates a series and returns its ref. The caller must not add the same series twice.
//
// It locks the Table only once per page. Readers lock it for each series, and a writer that did the
// same would form a lock convoy with them after every flush, when all series are new.
func (t *Table) Add(ls labels.Labels) storage.SeriesRef {
	n := t.numSeries()
	if n&(pageSize-1) == 0 {
		page := new([pageSize]series)
		t.mu.Lock()
		t.pages = append(t.pages, page)
		t.mu.Unlock()
	}
	t.size.addSeries(ls)
	ref := storage.SeriesRef(n + 1)
	*t.at(ref) = series{labels: ls, run: run{maxt: math.MinInt64}}
	t.series.Add(1)
	return ref
}

func (t *Table) numSeries() int { return int(t.series.Load()) }

// Has reports whether ref is a series of the Table.
func (t *Table) Has(ref storage.SeriesRef) bool {
	return ref > 0 && int(ref) <= t.numSeries()
}

// at returns the series for a valid ref. Callers other than the writer must hold t.mu for reading.
func (t *Table) at(ref storage.SeriesRef) *series {
	return &t.pages[(ref-1)>>pageBits][(ref-1)&(pageSize-1)]
}

// Append buffers a sample until Commit. The series must not already have a sample at that
// timestamp. The Table may modify the sample's histogram, and keeps it until then.
func (t *Table) Append(ref storage.SeriesRef, x Sample) {
	t.AppendFloat(ref, x.T, x.V)
	if !x.isPlainFloat() {
		t.others = append(t.others, x)
		t.pending[len(t.pending)-1].other = uint32(len(t.others))
	}
}

// AppendFloat is like Append for a float without a start timestamp.
func (t *Table) AppendFloat(ref storage.SeriesRef, at int64, v float64) {
	t.pending = append(t.pending, pending{ref: uint32(ref), t: at, v: v})
}

// Commit atomically makes the appended samples visible. An error indicates a broken invariant.
func (t *Table) Commit() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.pending) > 0 {
		t.commits++
	}
	t.gaps.commit(t.pending)
	var from, to int64 // Bounds of the current sample's partition.
	grown := 0
	open, oldest := t.versions.clone(), uint32(math.MaxUint32)
	if len(open) > 0 {
		oldest = open[0].commits
	}
	for i := range t.pending {
		if i%prefetchBatch == 0 {
			t.prefetchSink += t.prefetch(t.pending[i:min(i+prefetchBatch, len(t.pending))])
		}
		p := &t.pending[i]
		s := t.at(storage.SeriesRef(p.ref))
		if s.commit <= t.mark {
			t.saveForMark(p.ref, markedState{s.maxt, s.n})
		}
		if oldest < s.commit && s.commit < t.commits {
			saveMaxTime(open, storage.SeriesRef(p.ref), s)
		}
		t.mint, t.maxt = min(t.mint, p.t), max(t.maxt, p.t)
		if p.t < from || p.t >= to {
			from = partitionOf(p.t)
			to = from + compaction.Partition
		}
		if p.other == 0 && s.acceptsFloat(from, p.t) {
			s.beginCommit(t.commits)
			grown -= cap(s.bytes)
			s.addFloat(p.t, p.v)
			grown += cap(s.bytes)
			continue
		}
		x := Sample{T: p.t, V: p.v}
		if p.other > 0 {
			x = t.others[p.other-1]
		}
		if x.T <= s.maxt && s.ooo != nil {
			saveOutOfOrder(open, s.ooo)
		}
		created, err := t.add(s, x)
		if err != nil {
			return err
		}
		t.chunks += created
	}
	t.samples += int64(len(t.pending))
	t.usage.Floats += int64(grown)
	t.Rollback()
	return nil
}

// add stores a sample and returns the number of chunks that it created. Two samples may have the
// same timestamp only if they are in the same commit, in which case the first wins.
func (t *Table) add(s *series, x Sample) (created int, err error) {
	if x.T <= s.maxt {
		return t.addOutOfOrder(s, x)
	}
	before := s.footprint()
	if s.maxt == math.MinInt64 {
		before.bytes += initialChunkBytes // Included in Usage.Fixed.
	}
	account := &t.usage.Floats
	if o := s.extraOrZero().open; x.kind() != chunkenc.ValFloat || o != nil && o.Encoding() != chunkenc.EncXOR2 {
		account = &t.usage.Histograms
	}
	s.beginCommit(t.commits)
	created, err = s.run.add(x)
	*account += t.settle(&s.run, before)
	return created, err
}

func (t *Table) addOutOfOrder(s *series, x Sample) (created int, err error) {
	if s.commit == t.commits && x.T > s.prevMaxt {
		if exists, err := s.has(x.T); exists || err != nil {
			return 0, err
		}
	}
	if s.ooo == nil {
		s.ooo = newOutOfOrder(nil)
		t.usage.OutOfOrder += int64(unsafe.Sizeof(*s.ooo))
	}
	if s.ooo.commit <= t.mark {
		t.saveOOOForMark(s.ooo)
	}
	before := s.ooo.footprint()
	created, err = s.ooo.add(x, t.commits)
	t.usage.OutOfOrder += t.settle(&s.ooo.run, before)
	return created, err
}

// prefetch loads the memory that appending ps will touch into the CPU cache. The loads do not
// depend on each other, so the CPU can overlap their cache misses.
func (t *Table) prefetch(ps []pending) (sum int64) {
	for i := range ps {
		sum += t.at(storage.SeriesRef(ps[i].ref)).maxt
	}
	for i := range ps {
		if b := t.at(storage.SeriesRef(ps[i].ref)).bytes; len(b) > 0 {
			sum += int64(b[len(b)-1])
		}
	}
	if len(t.others) > 0 {
		sum += t.prefetchEncoders(ps)
	}
	return sum
}

// prefetchEncoders is prefetch for histograms. Each loop follows one more pointer.
func (t *Table) prefetchEncoders(ps []pending) (sum int64) {
	open := make([]*tsdbChunk, 0, prefetchBatch)
	for i := range ps {
		if ps[i].other > 0 {
			open = append(open, t.at(storage.SeriesRef(ps[i].ref)).extraOrZero().open)
		}
	}
	encoders := make([]*steadyEncoder, 0, prefetchBatch)
	for _, o := range open {
		if o != nil && o.steady != nil {
			encoders = append(encoders, o.steady)
			sum += int64(len(o.Bytes()))
		}
	}
	for _, e := range encoders {
		sum += int64(e.out.free) + int64(e.schema) + e.time.value + int64(len(e.buckets))
	}
	for _, e := range encoders {
		sum += int64(e.out.bytes[1]) + int64(e.out.bytes[len(e.out.bytes)-1])
		if len(e.positive) > 0 {
			sum += int64(e.positive[0].Offset)
		}
		const slopesPerLine = 4
		for i := 0; i < len(e.buckets); i += slopesPerLine {
			sum += e.buckets[i].value
		}
	}
	return sum
}

// Rollback discards the samples appended since the last Commit. Added series are kept.
func (t *Table) Rollback() {
	clear(t.others)
	t.pending, t.others = t.pending[:0], t.others[:0]
}

// Samples returns the number of committed samples. Must be called by the writer, or after the last
// Commit.
func (t *Table) Samples() int64 { return t.samples }

// Bounds returns the closed time range of all samples. An empty Table has mint > maxt.
func (t *Table) Bounds() (mint, maxt int64) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.mint, t.maxt
}

// Empty reports whether the Table has no committed samples.
func (t *Table) Empty() bool { mint, maxt := t.Bounds(); return mint > maxt }

// Partitions returns the partitions that contain samples in ascending order, numbered as by
// compaction.Window with width compaction.Partition. It must not be called concurrently with appends.
func (t *Table) Partitions() []int64 {
	seen := map[int64]struct{}{}
	last := int64(math.MinInt64)
	record := func(at int64) {
		if p := compaction.Window(at, compaction.Partition); p != last {
			last = p
			seen[p] = struct{}{}
		}
	}
	chunks := func(r *run) {
		for _, c := range r.extraOrZero().full { // A chunk never crosses a partition boundary.
			record(c.mint)
		}
		if r.n > 0 {
			record(r.maxt)
		}
	}
	for i := range t.numSeries() {
		s := t.at(storage.SeriesRef(i + 1))
		chunks(&s.run)
		if s.ooo != nil {
			chunks(&s.ooo.run)
		}
	}
	return slices.Sorted(maps.Keys(seen))
}

// Counts returns the number of series and chunks.
func (t *Table) Counts() (series, chunks int) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.numSeries(), t.chunks
}
