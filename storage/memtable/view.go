// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"math"
	"slices"
	"sync"
	"unsafe"

	"github.com/prometheus/prometheus/storage"
)

// View is a tsdb.BlockReader that sees exactly the commits before its creation, so that a query
// never sees part of a scrape or request. It must be closed.
//
// A series knows its newest timestamp before its last commit, which is all that most queries need.
// The writer saves anything else for the open Views just before it overwrites it.
type View struct{ reader }

// View returns a View of the samples in the closed range [mint, maxt].
func (t *Table) View(mint, maxt int64) *View {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return &View{reader{t, mint, maxt, t.versions.acquire(t.commits, t.numSeries())}}
}

// Close releases the View. It must be called exactly once, from any goroutine.
func (v *View) Close() { v.versions.release(v.version) }

// version is the state of a Table after a commit. All Views of that commit share it.
type version struct {
	commits uint32
	series  int // Later series have no samples in this version.
	views   int // Guarded by openVersions.mu.

	// Table.mu guards the saved state.
	maxTimes   []*[pageSize]int64            // Of the series that have had two commits since.
	outOfOrder map[*outOfOrder][]chunkPrefix // Of the series that have had a late sample since.
	bytes      int64
}

// notSaved fills the pages of version.maxTimes. It is never saved, because no sample can follow it.
const notSaved = math.MaxInt64

// openVersions lists the versions that have a View, oldest first. It has a lock of its own, so that
// closing a View does not wait for a commit.
type openVersions struct {
	mu   sync.Mutex // Acquired after Table.mu.
	list []*version
}

func (o *openVersions) acquire(commits uint32, series int) *version {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.list) == 0 || o.list[len(o.list)-1].commits != commits {
		o.list = append(o.list, &version{commits: commits, series: series})
	}
	v := o.list[len(o.list)-1]
	v.views++
	return v
}

func (o *openVersions) release(v *version) {
	o.mu.Lock()
	defer o.mu.Unlock()
	v.views--
	if v.views == 0 {
		o.list = slices.DeleteFunc(o.list, func(x *version) bool { return x == v })
	}
}

func (o *openVersions) clone() []*version {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.list)
}

// bytes returns the memory of the saved state. Must be called by the writer.
func (o *openVersions) bytes() (n int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, v := range o.list {
		n += v.bytes
	}
	return n
}

// saveMaxTime saves s.prevMaxt for the versions that still read it from the series.
func saveMaxTime(open []*version, ref storage.SeriesRef, s *series) {
	for _, v := range slices.Backward(open) {
		if s.commit <= v.commits {
			continue
		}
		if int(ref) > v.series {
			return
		}
		saved := v.maxTimeSlot(ref)
		if *saved != notSaved {
			return // The older versions were open at that time too.
		}
		*saved = s.prevMaxt
	}
}

// maxTimeSlot returns the element of v.maxTimes for a series, and allocates it if necessary.
func (v *version) maxTimeSlot(ref storage.SeriesRef) *int64 {
	if v.maxTimes == nil {
		v.maxTimes = make([]*[pageSize]int64, v.series>>pageBits+1)
	}
	page := &v.maxTimes[(ref-1)>>pageBits]
	if *page == nil {
		*page = new([pageSize]int64)
		for i := range *page {
			(*page)[i] = notSaved
		}
		v.bytes += int64(unsafe.Sizeof(**page))
	}
	return &(*page)[(ref-1)&(pageSize-1)]
}

// maxTime returns the newest in-order timestamp of a series. A nil version is the current one.
func (v *version) maxTime(ref storage.SeriesRef, s *series) int64 {
	switch {
	case v == nil || s.commit <= v.commits:
		return s.maxt
	case int(ref) > v.series:
		return math.MinInt64
	case v.maxTimes == nil:
		return s.prevMaxt
	}
	page := v.maxTimes[(ref-1)>>pageBits]
	if page == nil || page[(ref-1)&(pageSize-1)] == notSaved {
		return s.prevMaxt
	}
	return page[(ref-1)&(pageSize-1)]
}

// saveOutOfOrder saves the chunks of l for the versions in which they are current. It copies no
// samples, because the buffer of a chunk is only appended to or replaced.
func saveOutOfOrder(open []*version, l *outOfOrder) {
	if len(open) == 0 || open[len(open)-1].commits < l.commit {
		return
	}
	all := l.appendChunks(nil)
	if len(all) == 0 {
		return
	}
	for _, v := range open {
		if v.commits < l.commit {
			continue
		}
		if v.outOfOrder == nil {
			v.outOfOrder = map[*outOfOrder][]chunkPrefix{}
		}
		v.outOfOrder[l] = all
		v.bytes += int64(cap(all)+1) * int64(unsafe.Sizeof(all[0])) // One more stands for the map's entry.
	}
}

// outOfOrderChunks returns the chunks of l, reusing buf if it can. A nil version is the current one.
func (v *version) outOfOrderChunks(l *outOfOrder, buf []chunkPrefix) []chunkPrefix {
	if v == nil || l.commit <= v.commits {
		return l.appendChunks(buf[:0])
	}
	return v.outOfOrder[l]
}
