// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package readbudget

// This file aborts the reads that are in the way of other work. A client decides how long its
// response takes, and the read keeps everything that it has meanwhile. That is allowed for as long
// as nothing else needs it:
//
//	What the read keeps  Is aborted when               Which reads
//	flushed memtables    writes need the memory        any: exports first, then the oldest
//	obsolete files       the node has to delete them   those with a long response
//	reserved memory      another read cannot start     those with a slow client
//	a slot of its API    another read waits for one    those with a stalled client

import (
	"cmp"
	"slices"
	"time"
)

const (
	// yieldInterval is how often the pins and slots are checked. It gives the reads that one check
	// has aborted the time to free their memtables, before the next one aborts more.
	yieldInterval = 250 * time.Millisecond
	// maxClientWait is the time from which a response is long, a client slow, and a write stalled.
	maxClientWait = 30 * time.Second
)

// KindExport is the kind of exports. They are aborted first, because their clients can resume.
const KindExport = "/api/v1/export"

// BeginWrite records that r waits for its client to accept a part of the response, until EndWrite.
// Both do nothing for a nil Read.
func (r *Read) BeginWrite() {
	if r != nil {
		r.writeBegan.Store(max(1, int64(time.Since(r.began))))
	}
}

// EndWrite ends the wait that BeginWrite has recorded.
func (r *Read) EndWrite() {
	if r != nil {
		elapsed := r.writeTime()
		r.writeBegan.Store(0)
		r.clientWait.Add(max(1, int64(elapsed)))
	}
}

// writeTime returns the duration of the current write, or 0 if there is none.
func (r *Read) writeTime() time.Duration {
	began := r.writeBegan.Load()
	if began == 0 {
		return 0
	}
	return time.Since(r.began) - time.Duration(began)
}

func (r *Read) hasSlowClient() bool {
	return time.Duration(r.clientWait.Load())+r.writeTime() >= maxClientWait
}

// hasLongResponse reports whether r is old and sends its response, which has no timeout.
func (r *Read) hasLongResponse() bool {
	isResponding := r.writeBegan.Load() != 0 || r.clientWait.Load() != 0
	return isResponding && time.Since(r.began) >= maxClientWait
}

// QueueBehind records that r waits for a slot that the reads of a kind have, until done is called.
func (r *Read) QueueBehind(kind string) (done func()) {
	set := func(kind string) {
		r.budget.mu.Lock()
		defer r.budget.mu.Unlock()
		r.queuedBehind = kind
	}
	set(kind)
	return func() { set("") }
}

// yield aborts the reads whose pins or slots other work needs.
func (b *Budget) yield() {
	var blockers []writeBlocker
	// The pins are asked without b.mu, because they take locks of the storage.
	for _, p := range b.listPins() {
		generation, blocks := p.data.BlocksWrites()
		switch {
		case p.read.hasLongResponse() && p.data.BlocksCleanup():
			b.abortRunning(p.read, "read was aborted because it kept obsolete files on the disk: retry it")
		case blocks:
			blockers = append(blockers, writeBlocker{p.read, generation})
		}
	}
	for _, r := range chooseWriteBlockers(blockers) {
		b.abortRunning(r, "read was aborted because writes need the memory of its samples: retry it, or give the nodes more memory")
	}
	for _, r := range b.listStalledInSlots() {
		b.abortRunning(r, "read was aborted because its client has stopped reading while other reads wait for its slot")
	}
}

// pinnedBy is the data of a Pin, and its read.
type pinnedBy struct {
	read *Read
	data Pinned
}

// listPins returns the pins of the reads that have not been aborted.
func (b *Budget) listPins() (all []pinnedBy) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for r := range b.reads {
		if r.err != nil {
			continue
		}
		for _, p := range r.pins {
			all = append(all, pinnedBy{r, p.data})
		}
	}
	return all
}

// writeBlocker is a read that pins a flushed memtable whose memory writes need.
type writeBlocker struct {
	read       *Read
	generation uint32
}

// chooseWriteBlockers returns the reads to abort next. They are all readers of one memtable, because
// only the last of them frees it.
func chooseWriteBlockers(all []writeBlocker) (chosen []*Read) {
	isExport := func(x writeBlocker) bool { return x.read.kind == KindExport }
	if slices.ContainsFunc(all, isExport) {
		all = slices.DeleteFunc(all, func(x writeBlocker) bool { return !isExport(x) })
	}
	slices.SortFunc(all, func(x, y writeBlocker) int { return cmp.Compare(x.generation, y.generation) })
	for _, x := range all {
		if x.generation == all[0].generation {
			chosen = append(chosen, x.read)
		}
	}
	return chosen
}

// listStalledInSlots returns the reads whose client has stalled, and behind which others are queued.
func (b *Budget) listStalledInSlots() (stalled []*Read) {
	b.mu.Lock()
	defer b.mu.Unlock()
	contended := map[string]bool{}
	for r := range b.reads {
		if r.queuedBehind != "" {
			contended[r.queuedBehind] = true
		}
	}
	for r := range b.reads {
		if contended[r.kind] && r.writeTime() >= maxClientWait {
			stalled = append(stalled, r)
		}
	}
	return stalled
}

// abortRunning aborts r, unless it has ended or has been aborted.
func (b *Budget) abortRunning(r *Read, text string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, isRunning := b.reads[r]
	if isRunning && r.err == nil {
		r.abort(&Error{reasonBusy, text})
	}
}

// preemptSlowClient aborts the largest read with a slow client, if first would not fit even after
// the other running reads have finished. It reports whether such a read is ending. b.mu must be held.
func (b *Budget) preemptSlowClient(first *waiter) bool {
	if first.Bytes <= first.limit(b.capacity())-b.unavailableTo(first.Read) {
		return false
	}
	var largest *Read
	for r := range b.reads {
		if r.reserved > 0 && r.hasSlowClient() && r.isLargerThan(largest) {
			largest = r
		}
	}
	if largest != nil && largest.err == nil {
		largest.abort(&Error{reasonBusy, "read was aborted because its client is slow while other reads wait for its memory"})
	}
	return largest != nil
}
