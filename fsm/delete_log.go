// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

const (
	// maxLoggedDeletes and maxLoggedDeleteBytes limit the size of a deleteLog.
	maxLoggedDeletes     = 1024
	maxLoggedDeleteBytes = 1 << 20
)

// deleteLog holds the most recent deletes, so that a node that missed some of them can apply them
// to its own blocks during snapshot catch-up instead of downloading all blocks again. It is part of
// the replicated state. A selector can itself be a secret, so an entry.Erase removes deletes early.
type deleteLog struct {
	// list contains every delete with an index greater than since.
	since uint64
	list  []snapshot.Delete // Sorted by index.
	bytes int
	// newest is an upper bound for the index of the latest delete. Any goroutine may read it.
	newest atomic.Uint64
	// shared is a copy of since and list, for any goroutine.
	shared atomic.Pointer[knownDeletes]
	// holds counts the callers of HoldDeletes. It is local to this node.
	holds atomic.Int64
}

// knownDeletes is an immutable view of a deleteLog.
type knownDeletes struct {
	since uint64
	list  []snapshot.Delete
}

// LastDelete returns an upper bound for the log index of the latest delete.
func (f *FSM) LastDelete() uint64 { return f.replicated.deletes.newest.Load() }

// RecentDeletes returns up to 1024 of the latest deletes in log order. The caller must not modify
// them.
func (f *FSM) RecentDeletes() []snapshot.Delete {
	list, _ := f.DeletesAfter(0)
	return list
}

// DeletesAfter returns the known deletes with a log index above index, in log order. complete is
// false if there may have been others, which are no longer known. The caller must not modify them.
func (f *FSM) DeletesAfter(index uint64) (list []snapshot.Delete, complete bool) {
	known := f.replicated.deletes.shared.Load()
	if known == nil {
		return nil, true
	}
	first := sort.Search(len(known.list), func(i int) bool { return known.list[i].Index > index })
	return known.list[first:], known.since <= index
}

// HoldDeletes asks the cluster to remember its deletes until release is called, because this node
// has samples outside the log that may still enter the cluster. The limits of the delete log apply
// regardless, so the caller must still check the result of DeletesAfter.
func (f *FSM) HoldDeletes() (release func()) {
	f.replicated.deletes.holds.Add(1)
	return sync.OnceFunc(func() { f.replicated.deletes.holds.Add(-1) })
}

// DeletesHeld reports whether a caller of HoldDeletes on this node still needs the deletes.
func (f *FSM) DeletesHeld() bool { return f.replicated.deletes.holds.Load() > 0 }

func (l *deleteLog) publish() { l.shared.Store(&knownDeletes{l.since, l.list}) }

func (l *deleteLog) add(index uint64, payload []byte) {
	l.list = append(l.list, snapshot.Delete{Index: index, Payload: slices.Clone(payload)})
	l.bytes += len(payload)
	l.newest.Store(index)
	for len(l.list) > maxLoggedDeletes || l.bytes > maxLoggedDeleteBytes {
		l.dropOldest()
	}
	l.publish()
}

// forget removes the deletes up to a log index.
func (l *deleteLog) forget(through uint64) {
	for len(l.list) > 0 && l.list[0].Index <= through {
		l.dropOldest()
	}
	l.list = slices.Clone(l.list) // Release the payloads.
	l.publish()
}

func (l *deleteLog) dropOldest() {
	l.since = l.list[0].Index
	l.bytes -= len(l.list[0].Payload)
	l.list = l.list[1:]
}

// reset loads the deletes of a snapshot taken at index. since is nil for snapshot format version 1,
// which does not record deletes.
func (l *deleteLog) reset(index uint64, since *uint64, list []snapshot.Delete) {
	if since != nil {
		index = *since
	}
	l.since, l.list, l.bytes = index, nil, 0
	l.newest.Store(index)
	for _, d := range list {
		l.add(d.Index, d.Payload)
	}
	l.publish()
}
