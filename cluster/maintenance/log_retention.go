// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"errors"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
)

const (
	// memberLogAge is how far a member may fall behind before the log is no longer kept for it. It
	// covers a reboot of an hour, and the start of a large node.
	memberLogAge = 75 * time.Minute
	// endpointLogAge is the same for a remote-write endpoint. It covers an outage of two hours, as
	// Prometheus's write-ahead log does, and the time until the queue has added shards.
	endpointLogAge = 135 * time.Minute
	// nothing is what a reader needs who has no use for the log.
	nothing = math.MaxUint64
)

// keepLogFrom returns the index after which the log is kept even if Raft wants to truncate it. It
// is called for every truncation. The log always reaches back to the oldest snapshot. It also keeps
// the entries that remote-write endpoints and other members lack, as long as they fit into the space
// that writes do not need.
func (l *Log) keepLogFrom() uint64 {
	keep := l.snapshots.Oldest()
	if l.stores == nil || l.disk.Level() != disk.OK {
		return keep
	}
	first, last, err := raftlog.Bounds(l.stores.Log)
	if err != nil {
		return keep
	}
	byNodes := min(l.neededByMembers(first, keep), l.neededAfterFetch(first, last))
	needed := min(l.neededByRemoteWrite(first, last), max(byNodes, l.released.Load()))
	if needed >= keep {
		return keep
	}
	return min(keep, max(needed, l.unaffordableLog()))
}

// neededByRemoteWrite returns the index after which an endpoint has yet to receive the entries, within
// cluster.Config.UnshippedLogBytes.
func (l *Log) neededByRemoteWrite(first, last uint64) uint64 {
	sent, ok := l.fsm.MinSendPosition()
	if !ok {
		return nothing
	}
	maxEntries := l.entriesIn(l.cfg.UnshippedLogBytes)
	bySize := max(sent, last-min(last, maxEntries))
	oldest := max(sent+1, first)
	if !l.cfg.KeepForEndpoints || bySize < oldest {
		return bySize
	}
	expired := sort.Search(int(bySize+1-oldest), func(i int) bool {
		var e raft.Log
		err := l.stores.Read(oldest+uint64(i), &e)
		return err == nil && time.Since(e.AppendedAt).Abs() <= endpointLogAge
	})
	return oldest - 1 + uint64(expired)
}

// neededByMembers returns the index after which the log spares another member a catch-up from a
// snapshot, if that is below limit. Every node keeps these entries, because any may be the leader when
// the member returns.
func (l *Log) neededByMembers(first, limit uint64) uint64 {
	needed := uint64(nothing)
	if !l.cfg.KeepForMembers {
		return needed
	}
	for _, r := range l.cfg.Members() {
		// The member's later entries may be uncommitted. Raft also needs the term of the entry that
		// precedes those that it sends.
		from := max(r.AppliedIndex, 1) - 1
		if from >= limit {
			continue
		}
		neverReported := r.Times == (protocol.Times{})
		if neverReported && time.Since(l.opened) <= memberLogAge || l.lacksOnlyRecent(r.LastIndex, first) {
			needed = min(needed, from)
		}
	}
	return needed
}

// lacksOnlyRecent reports whether a member whose log ends at index can still continue from this log,
// and is at most memberLogAge behind.
func (l *Log) lacksOnlyRecent(index, first uint64) bool {
	var next raft.Log
	if max(index, 1) < first {
		return false
	}
	if err := l.stores.Read(index+1, &next); err != nil {
		return errors.Is(err, raft.ErrLogNotFound) // The member lacks nothing yet.
	}
	// A leader with a wrong clock may have appended the entry.
	return time.Since(next.AppendedAt).Abs() <= memberLogAge
}

// neededAfterFetch returns the index after which a node needs the log once it has installed the
// snapshot that it is fetching. A log that outgrows the snapshot is given up, because a newer snapshot
// is then less to transfer.
func (l *Log) neededAfterFetch(first, last uint64) uint64 {
	m, bytes, ok := l.snapshots.BeingFetched()
	if !ok || m.Index < first {
		return nothing
	}
	entriesSince := last - min(last, m.Index)
	if entriesSince > l.entriesIn(max(bytes, l.cfg.NormalBytes)) {
		return nothing
	}
	return max(m.Index, 1) - 1
}

// entriesIn returns how many entries of the mean size fit into the given size.
func (l *Log) entriesIn(bytes int64) uint64 {
	meanBytes, _ := l.stores.MeanBytes()
	return uint64(bytes / meanBytes)
}

// truncateBefore reports whether it could remove all entries before index. The log keeps those that
// the snapshots and remote write need. Other members can do without them, and catch up from a snapshot.
func (l *Log) truncateBefore(index uint64) (bool, error) {
	first, last, err := raftlog.Bounds(l.stores.Log)
	hasOlderEntries, keepsLastEntry := first < index, index <= last
	if err == nil && hasOlderEntries && keepsLastEntry {
		l.released.Store(max(l.released.Load(), index-1))
		err = l.stores.Log.DeleteRange(first, index-1)
		if err == nil {
			first, err = l.stores.Log.FirstIndex()
		}
	}
	return first == 0 || first >= index, err
}

// Offers returns the snapshot store for Raft.
func (l *Log) Offers() raft.SnapshotStore { return offers{l.snapshots, l} }

// offers makes Raft keep offering the snapshot that a follower is fetching, for as long as the log
// continues from it. Raft offers the first snapshot in the list. If that were always the newest, a
// download that outlasts it could never be installed.
type offers struct {
	*snapshotstore.Store
	log *Log
}

// List implements raft.SnapshotStore.
func (o offers) List() ([]*raft.SnapshotMeta, error) {
	list, err := o.Store.List()
	fetched, _, ok := o.BeingFetched()
	if err != nil || !ok {
		return list, err
	}
	first := o.log.reader.FirstLogIndex()
	if first == 0 || fetched.Index < first {
		return list, nil
	}
	others := slices.DeleteFunc(list, func(m *raft.SnapshotMeta) bool { return m.ID == fetched.ID })
	return slices.Insert(others, 0, &fetched), nil
}
