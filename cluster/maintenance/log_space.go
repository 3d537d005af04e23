// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/disk/blockspace"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
)

// segments measures the log. It is empty after an error, which the log store reports when it is used.
func (l *Log) segments() raftlog.Segments {
	segments, _ := l.stores.Segments()
	return segments
}

// excess returns the oldest segments that the snapshots cover and that make the log larger than normal.
// They are kept for a member or a remote-write endpoint, for which the size limit leaves no space.
func (l *Log) excess(all raftlog.Segments) raftlog.Segments {
	return all.Through(l.snapshots.Oldest()).AtLeast(all.Bytes() - l.cfg.NormalBytes)
}

// writeMargin returns the space that the log leaves beyond what reservations do.
func (l *Log) writeMargin() int64 {
	return blockspace.WantedFree(l.cfg.MinFree, int64(l.cfg.LogSegmentBytes)) - l.cfg.MinFree
}

// missingBytes returns the space that must be freed so that writes can continue. It is not positive if
// there is enough. It leaves space for the next flush too, because all nodes flush at the same time.
func (l *Log) missingBytes() int64 {
	missing := l.writeMargin() - l.fsm.Storage().DiskBudget().Headroom()
	if l.disk.Level() != disk.OK {
		missing = max(missing, l.cfg.MinFree+l.writeMargin()-l.disk.Free())
	}
	return missing
}

// unaffordableLog returns the last index that the log must give up so that writes can continue, or 0.
func (l *Log) unaffordableLog() uint64 {
	excess := l.excess(l.segments())
	if len(excess) == 0 {
		return 0
	}
	return excess.AtLeast(l.missingBytes()).Last()
}

// optional returns the oldest segments that only absent members need. Their loss costs a snapshot
// catch-up, whereas an endpoint would lose samples, and a node that is fetching a snapshot would have
// to fetch another one.
func (l *Log) optional(all raftlog.Segments) raftlog.Segments {
	first, last, err := raftlog.Bounds(l.stores.Log)
	if err != nil {
		return nil
	}
	return all.Through(min(l.snapshots.Oldest(), l.neededByRemoteWrite(first, last), l.neededAfterFetch(first, last)))
}

// displaceable returns the optional segments that a reservation may take, and the bytes of them that
// it may use. The trailing log stays, so that a slow follower needs no snapshot.
func (l *Log) displaceable() (_ raftlog.Segments, usable int64) {
	if l.mayBeOnlyCopy() || l.Space().Exhausted() {
		return nil, 0
	}
	all := l.segments()
	trailing := l.cfg.TrailingLogBytes + int64(l.cfg.LogSegmentBytes) // The last segment may be empty.
	optional := l.optional(all)
	segments := optional.AtMost(all.Bytes() - trailing)
	usable = segments.Bytes()
	// A reservation may use the write margin, which the log then restores. That must not cost an
	// endpoint its backlog.
	if len(l.excess(all)) > len(optional) {
		usable -= l.writeMargin()
	}
	return segments, max(0, usable)
}

// optionalBytes implements diskbudget.Config.OptionalLog.
func (l *Log) optionalBytes() int64 {
	_, usable := l.displaceable()
	return usable
}

// trimOptional implements diskbudget.Config.TrimLog.
func (l *Log) trimOptional(bytes int64) int64 {
	segments, _ := l.displaceable()
	segments = segments.AtLeast(bytes)
	if len(segments) == 0 {
		return 0
	}
	truncated, _ := l.truncateBefore(segments.Last() + 1) // A failed truncation stops the node.
	if !truncated {
		return 0
	}
	l.logger.Info("Truncated the Raft log to make space for another operation; an absent member may need a snapshot",
		"bytes", segments.Bytes(), "index", segments.Last())
	return segments.Bytes()
}

// mayBeOnlyCopy reports whether the log and the snapshots may be the only intact copy of some data.
func (l *Log) mayBeOnlyCopy() bool { return l.fsm.Err() != nil || l.fsm.Corruption() != nil }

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
func (l *Log) Space() disk.Reserve {
	s := disk.ReserveOf(l.disk)
	s.MinFree, s.LogFull = l.cfg.MinFree, l.full.Load()
	if s.Level == disk.Critical {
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
