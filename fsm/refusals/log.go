// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package refusals records which samples of recent log entries the state machine did not store.
// Components that read the log later, such as remote write, use it to see the same samples as the
// storage.
package refusals

import (
	"slices"
	"sync"

	"github.com/deucaliondb/deucalion/storage"
)

// ExtraSample is a sample that was stored while applying an entry, but is not part of that entry.
// HA deduplication has held it since an earlier entry.
type ExtraSample struct {
	Series uint64 // Series ID.
	storage.Sample
}

// maxRefusals limits the total number of runs in a Log. That is 8 MiB, plus as much again in
// overhead if every entry has only one. An extra sample takes the memory of extraSize runs.
const (
	maxRefusals = 1 << 20
	extraSize   = 6
)

// Log holds the Refusals of the most recent append entries. The apply goroutine writes it. Safe for
// concurrent use.
type Log struct {
	mu    sync.Mutex // mu guards the fields below.
	since uint64     // There is no information about entries up to this index.
	known map[uint64]Refusals
	order []uint64 // The keys of known, oldest first.
	size  int
}

// Refusals describes how the stored samples differ from those in one append entry.
type Refusals struct {
	None    bool // The whole entry was rejected.
	Refused []Run
	Also    []ExtraSample
}

// Run is a half-open range [From, End) of sample positions.
type Run struct{ From, End uint32 }

// size returns how much v counts toward maxRefusals, which is 0 for the zero value.
func (v Refusals) size() int {
	if v.None {
		return 1
	}
	return len(v.Refused) + extraSize*len(v.Also)
}

// Add records the outcome of the entry at index. none means that the whole entry was rejected, also
// lists the extra samples that were stored, and positions lists the samples that were not stored.
// The oldest records are evicted when the Log is full.
func (l *Log) Add(index uint64, none bool, also []ExtraSample, positions ...[]uint32) {
	v := Refusals{none, runsOf(positions...), also}
	if v.size() == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.known == nil {
		l.known = map[uint64]Refusals{}
	}
	if _, exists := l.known[index]; !exists {
		l.order = append(l.order, index)
	}
	l.size += v.size() - l.known[index].size()
	l.known[index] = v
	for l.size > maxRefusals && len(l.order) > 1 {
		l.since = max(l.since, l.order[0])
		l.size -= l.known[l.order[0]].size()
		delete(l.known, l.order[0])
		l.order = l.order[1:]
	}
}

// Of returns the Refusals of the entry at index, which is the zero value if all samples were
// stored. known is false if the Log has no information about the entry.
func (l *Log) Of(index uint64) (v Refusals, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.known[index], index > l.since
}

// Skip records that the Log has no information about the entries up to index, because this node did
// not apply them itself.
func (l *Log) Skip(index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.since = max(l.since, index)
}

// runsOf sorts positions and combines consecutive ones into runs.
func runsOf(positions ...[]uint32) (out []Run) {
	var all []uint32
	for _, part := range positions {
		if len(all) == 0 { // Usually only one list has positions, in order, so nothing is copied.
			all = part
		} else {
			all = slices.Concat(all, part)
		}
	}
	if !slices.IsSorted(all) {
		all = slices.Sorted(slices.Values(all))
	}
	for from := 0; from < len(all); {
		to := from + 1
		for to < len(all) && all[to] == all[to-1]+1 {
			to++
		}
		out, from = append(out, Run{all[from], all[to-1] + 1}), to
	}
	return out
}
