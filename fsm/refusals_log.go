// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

// The code in refusals*.go records which samples of recent log entries the state machine did not
// store. Components that read the log later, such as remote write, use it to see the same samples
// as the storage.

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

// maxRefusals limits the total number of runs in a refusalLog, which then holds 16 MiB. An extra
// sample counts as extraSize runs.
const (
	maxRefusals = 1 << 20
	extraSize   = 6
)

// refusalLog holds the Refusals of the most recent append entries. The apply goroutine writes it.
// Safe for concurrent use.
type refusalLog struct {
	mu     sync.Mutex        // mu guards the fields below.
	since  uint64            // There is no information about entries up to this index.
	runs   queue[RefusalRun] // A single empty run stands for Refusals.None.
	extras queue[ExtraSample]
}

// Refusals describes how the stored samples differ from those in one append entry.
type Refusals struct {
	None    bool // The whole entry was rejected.
	Refused []RefusalRun
	Also    []ExtraSample
}

// RefusalRun is a half-open range [From, End) of sample positions.
type RefusalRun struct{ From, End uint32 }

// size returns how much the contents of l count toward maxRefusals.
func (l *refusalLog) size() int { return len(l.runs.items) + extraSize*len(l.extras.items) }

// Add records the outcome of the entry at index. none means that the whole entry was rejected, also
// lists the extra samples that were stored, and positions lists the samples that were not stored.
// The oldest records are evicted when the refusalLog is full. If entries are replayed, Add discards
// the earlier records from index on.
func (l *refusalLog) Add(index uint64, none bool, also []ExtraSample, positions ...[]uint32) {
	runs := runsOf(positions...)
	if none {
		runs = []RefusalRun{{}}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.runs.put(index, runs)
	l.extras.put(index, also)
	for l.size() > maxRefusals {
		oldest := min(l.runs.oldest(), l.extras.oldest())
		if oldest == index {
			break
		}
		l.releaseLocked(oldest)
	}
}

// Of returns the Refusals of the entry at index, which is the zero value if all samples were
// stored. known is false if the refusalLog has no information about the entry.
func (l *refusalLog) Of(index uint64) (v Refusals, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	v = Refusals{Refused: l.runs.get(index), Also: l.extras.get(index)}
	if len(v.Refused) == 1 && v.Refused[0] == (RefusalRun{}) {
		v.None, v.Refused = true, nil
	}
	return v, index > l.since
}

// Skip records that the refusalLog has no complete information about the entries up to index, for
// example because this node did not apply them itself.
func (l *refusalLog) Skip(index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.since = max(l.since, index)
}

// Release is like Skip, but also frees the records of the entries up to index.
func (l *refusalLog) Release(index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.releaseLocked(index)
}

func (l *refusalLog) releaseLocked(index uint64) {
	l.since = max(l.since, index)
	l.runs.release(index)
	l.extras.release(index)
}

// runsOf sorts positions and combines consecutive ones into runs.
func runsOf(positions ...[]uint32) (out []RefusalRun) {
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
		out, from = append(out, RefusalRun{all[from], all[to-1] + 1}), to
	}
	return out
}
