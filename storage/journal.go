// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

// The code in journal*.go records which time ranges of the stored samples have changed since a
// version, so that cached query results can be validated. A journal is local to a process.

import (
	"cmp"
	"math"
	"slices"
	"sync"
)

const (
	// resolution is the unit, in milliseconds, to which changes are rounded outwards.
	resolution = 1 << 12
	// maxSegments bounds the size of a journal. Beyond it, old changes seem larger than they were.
	maxSegments = 512
)

// ChangeRange is a closed range of time in milliseconds. It is empty if To is before From.
type ChangeRange struct{ From, To int64 }

// AllTimes covers all times.
var AllTimes = ChangeRange{math.MinInt64, math.MaxInt64}

// Overlaps reports whether two ranges that are not empty have a time in common.
func (r ChangeRange) Overlaps(other ChangeRange) bool {
	return r.From <= other.To && other.From <= r.To
}

// Journal is safe for concurrent use. The zero value has recorded no change.
type Journal struct {
	mu       sync.Mutex
	version  uint64
	segments []segment // Sorted. Each reaches up to the next one.
	pending  []ChangeRange
}

// segment holds the version of the latest change from a time on.
type segment struct {
	from    int64
	version uint64
}

// Begin announces a change that readers may see before End is called. Until then, it counts as newer
// than every version. Only one goroutine may use Begin and End.
func (j *Journal) Begin(ranges ...ChangeRange) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.pending = append(j.pending, ranges...)
}

// End records the announced changes, which all new readers must see by now.
func (j *Journal) End() {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, r := range j.pending {
		j.record(r)
	}
	j.pending = j.pending[:0]
}

// Record records a change that has already happened.
func (j *Journal) Record(r ChangeRange) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.record(r)
}

// Version returns a version whose changes are visible to all readers that start later.
func (j *Journal) Version() uint64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.version
}

// Since returns ranges that cover all changes after a version, in any order.
func (j *Journal) Since(version uint64) []ChangeRange {
	j.mu.Lock()
	defer j.mu.Unlock()
	out := slices.DeleteFunc(slices.Clone(j.pending), func(r ChangeRange) bool { return r.To < r.From })
	for i, s := range j.segments {
		switch {
		case s.version <= version:
		case i > 0 && j.segments[i-1].version > version:
			out[len(out)-1].To = j.end(i)
		default:
			out = append(out, ChangeRange{s.from, j.end(i)})
		}
	}
	return out
}

// end returns the last time of segment i.
func (j *Journal) end(i int) int64 {
	if i == len(j.segments)-1 {
		return math.MaxInt64
	}
	return j.segments[i+1].from - 1
}

func (j *Journal) record(r ChangeRange) {
	if r.To < r.From {
		return
	}
	if j.version++; j.segments == nil {
		j.segments = []segment{{from: math.MinInt64}}
	}
	first := j.split(r.From &^ (resolution - 1))
	end := len(j.segments)
	if to := r.To | (resolution - 1); to < math.MaxInt64 {
		end = j.split(to + 1)
	}
	j.segments[first].version = j.version
	for j.segments = slices.Delete(j.segments, first+1, end); len(j.segments) > maxSegments; {
		j.merge()
	}
}

// split makes a segment start at t, and returns its index.
func (j *Journal) split(t int64) int {
	i, found := slices.BinarySearchFunc(j.segments, t, func(s segment, t int64) int { return cmp.Compare(s.from, t) })
	if !found {
		j.segments = slices.Insert(j.segments, i, segment{t, j.segments[i-1].version})
	}
	return i
}

// merge joins the two neighbors that are the narrowest for their age.
func (j *Journal) merge() {
	best, lowest := 0, math.Inf(1)
	newer := func(i int) uint64 { return max(j.segments[i].version, j.segments[i+1].version) }
	for i := range len(j.segments) - 1 {
		if cost := (float64(j.end(i+1)) - float64(j.segments[i].from)) / float64(j.version-newer(i)+1); cost < lowest {
			best, lowest = i, cost
		}
	}
	j.segments[best].version = newer(best)
	j.segments = slices.Delete(j.segments, best+1, best+2)
}
