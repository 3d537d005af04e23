// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"fmt"
	"math"
	"os"
	"sort"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// Segment is a part of the log whose disk space can only be freed as a whole.
type Segment struct {
	// Last is the index through which the log must be truncated to free the segment. It is
	// math.MaxUint64 from the last entry on, which Raft needs.
	Last  uint64
	Bytes int64
}

// Segments is a run of consecutive segments, oldest first.
type Segments []Segment

// Bytes returns the total size.
func (s Segments) Bytes() (total int64) {
	for _, x := range s {
		total += x.Bytes
	}
	return total
}

// Last returns the index through which the log must be truncated to free all of s, or 0.
func (s Segments) Last() uint64 {
	if len(s) == 0 {
		return 0
	}
	return s[len(s)-1].Last
}

// Through returns the segments that a truncation through index frees.
func (s Segments) Through(index uint64) Segments {
	return s[:sort.Search(len(s), func(i int) bool { return s[i].Last > index || s[i].Last == math.MaxUint64 })]
}

// After returns the segments that only a truncation beyond index frees.
func (s Segments) After(index uint64) Segments {
	return s.Through(math.MaxUint64)[len(s.Through(index)):]
}

// AtLeast returns the fewest of the oldest segments that have the given size, or all segments.
func (s Segments) AtLeast(bytes int64) Segments {
	n := 0
	for ; n < len(s) && bytes > 0; n++ {
		bytes -= s[n].Bytes
	}
	return s[:n]
}

// AtMost returns as many of the oldest segments as fit into the given size.
func (s Segments) AtMost(bytes int64) Segments {
	n := 0
	for ; n < len(s) && s[n].Bytes <= bytes; n++ {
		bytes -= s[n].Bytes
	}
	return s[:n]
}

// Segments measures the log. The sizes are not derived from numbers of entries, because one entry can
// be a million times as large as another.
func (s *Stores) Segments() (Segments, error) {
	first, last, err := Bounds(s.Log)
	if err != nil {
		return nil, err
	}
	all, err := s.listSegments()
	all = all[len(all.Through(max(first, 1)-1)):] // Their files are about to be deleted.
	for i := range all {
		if all[i].Last >= last {
			all[i].Last = math.MaxUint64
		}
	}
	return all, err
}

// DiskBytes returns the size of all files of the stores, without the holes in a bbolt log.
func (s *Stores) DiskBytes() int64 {
	bytes, allocated := durable.Size(s.options.Dir), allocatedBytes(s.base.dir)
	if s.options.Kind == BoltDB && allocated > 0 {
		bytes -= max(0, durable.Size(s.base.dir)-allocated)
	}
	return bytes
}

// SegmentBytes returns the size at which a segment is full.
func (s *Stores) SegmentBytes() int { return s.options.SegmentBytes }

// Grown signals to a single receiver that the log has grown by half a segment.
func (s *Stores) Grown() <-chan struct{} { return s.guard.grown }

// listWALSegments returns the segment files in dir. raft-wal names each after its first index.
func listWALSegments(dir string) (segments Segments, _ error) {
	files, err := os.ReadDir(dir)
	for _, f := range files {
		var first, id uint64
		_, nameErr := fmt.Sscanf(f.Name()+"\n", "%d-%x.wal\n", &first, &id)
		info, statErr := f.Info()
		if nameErr != nil || statErr != nil { // It is another file, or was just deleted.
			continue
		}
		if len(segments) > 0 {
			segments[len(segments)-1].Last = first - 1
		}
		segments = append(segments, Segment{Last: math.MaxUint64, Bytes: info.Size()})
	}
	return segments, err
}
