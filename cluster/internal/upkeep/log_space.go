// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package upkeep

import (
	"github.com/deucaliondb/deucalion/cluster/diskspace"
	"github.com/deucaliondb/deucalion/cluster/internal/disk/blockspace"
	"github.com/deucaliondb/deucalion/cluster/internal/disk/reserve"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// measureLog returns the first index of the log and its size. Both are zero if it is empty.
func (l *Log) measureLog() (first uint64, _ blockspace.Log) {
	first, last, err := raftlog.Bounds(l.stores.Log)
	if err != nil || first == 0 { // The log store reports its own errors.
		return 0, blockspace.Log{}
	}
	log := blockspace.Log{Entries: last + 1 - first, Normal: l.cfg.NormalBytes, Segment: int64(l.cfg.LogSegmentBytes)}
	// Raft needs the last entry.
	lastCovered := min(l.snapshots.Oldest(), last-1)
	if lastCovered >= first {
		log.Covered = lastCovered + 1 - first
	}
	// The files are measured, because the mean size of the entries is unknown after a restart.
	for _, path := range raftlog.Files(l.cfg.RaftDir, l.cfg.LogStore, false) {
		log.Bytes += durable.Size(path)
	}
	if l.cfg.LogStore == raftlog.BoltDB { // Its file never shrinks, but reuses the truncated part.
		meanBytes, _ := l.stores.MeanBytes()
		log.Bytes = min(log.Bytes, meanBytes*int64(log.Entries))
	}
	return first, log
}

// unaffordableLog returns the last index that the log must give up so that writes can continue, or 0.
// It leaves space for the next flush too, because all nodes flush at the same time.
func (l *Log) unaffordableLog() uint64 {
	first, log := l.measureLog()
	if log.Excess() == 0 {
		return 0
	}
	wantedFree := blockspace.WantedFree(l.cfg.MinFree, log.Segment)
	margin := wantedFree - l.cfg.MinFree
	missing := margin - l.fsm.Storage().DiskBudget().Available()
	if l.disk.Level() != diskspace.OK {
		missing = max(missing, wantedFree-l.disk.Free())
	}
	entries := log.EntriesToFree(missing)
	if entries == 0 {
		return 0
	}
	return first + entries - 1
}

// trimUnaffordableLog does not wait for Raft, which truncates the log only after a snapshot. Without
// writes, the next one can be half an hour away.
func (l *Log) trimUnaffordableLog() error {
	last := l.unaffordableLog()
	// A truncation writes the log's metadata, and its failure would stop the node.
	if last == 0 || l.Space().Exhausted() {
		return nil
	}
	_, err := l.truncateBefore(last + 1)
	return err
}

// Space returns the free disk space, for the admission of entries.
func (l *Log) Space() reserve.Space {
	s := reserve.Of(l.disk)
	s.MinFree = l.cfg.MinFree
	if s.Level == diskspace.Critical {
		s.Preallocated = l.stores.Preallocated()
	}
	return s
}

// offerSnapshot makes Raft offer a snapshot to the low followers that have stopped replicating, by
// truncating the log past their position as soon as the retained snapshots allow it. In the log, the
// entries that would free their disks come after samples for which they have no space.
func (l *Log) offerSnapshot(before, now map[string]uint64) error {
	for id, last := range now {
		stalled := last == before[id]
		needsSnapshot := stalled && last < l.snapshots.Oldest()
		if !needsSnapshot || l.Space().Exhausted() {
			continue
		}
		if _, err := l.truncateBefore(last + 1); err != nil {
			return err
		}
	}
	return nil
}

// freeOwnLog frees the space that the log can spare if little else is left, because the snapshot that
// releases expired blocks needs some.
func (l *Log) freeOwnLog() error {
	if !l.Space().NeedsLogSpace() {
		return nil
	}
	if err := l.stores.ReleasePreallocated(); err != nil {
		return err
	}
	// A truncation writes the log's metadata, and its failure would stop the node.
	if l.Space().Exhausted() {
		return nil
	}
	_, err := l.truncateBefore(l.snapshots.Oldest())
	return err
}
