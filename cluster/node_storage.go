// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/cluster/disk"
)

// AppliedEntry returns the log entry at index, which this node must have applied. The caller must
// not modify it. The result is nil for Raft's internal entries, and the error wraps ErrCompacted if
// the log no longer holds the entry. All but the newest entries are read from disk.
func (n *Node) AppliedEntry(index uint64) ([]byte, error) { return n.logReader.AppliedEntry(index) }

// AppendedAt returns when a leader appended an entry, or false if it is not in this node's log.
func (n *Node) AppendedAt(index uint64) (time.Time, bool) { return n.logReader.AppendedAt(index) }

// ContainsAfter reports whether the local log has an entry after index whose payload matches.
func (n *Node) ContainsAfter(index uint64, match func(payload []byte) bool) (bool, error) {
	return n.logReader.ContainsAfter(index, match)
}

// FirstLogIndex returns the first index in this node's log, or 0 if the log is empty or unreadable.
func (n *Node) FirstLogIndex() uint64 { return n.logReader.FirstLogIndex() }

// AllApplied reports whether this node has applied its whole log, which means that the log holds no
// entry that may or may not be committed later. It is false while the node recovers its Raft state,
// because a quarantined log may hold such entries.
func (n *Node) AllApplied() bool { return !n.recovery.Active() && n.logReader.AllApplied() }

// IsCompacted reports whether the entry at index is covered by a snapshot and has been truncated
// from the log, so that no restart will apply it again.
func (n *Node) IsCompacted(index uint64) bool { return n.logReader.IsCompacted(index) }

// ReplayApplied applies the entries that this node had applied before its restart. Raft does not
// replay them without a quorum, because the log alone does not show how far it is committed.
func (n *Node) ReplayApplied(ctx context.Context) error {
	last, err := n.log.Stores().Log.LastIndex()
	if err != nil {
		return err
	}
	return n.machine.Replay(ctx, n.log.Stores().Log, min(n.log.Stores().PreviousAppliedIndex(), last))
}

// FreezeMemtable starts the flush of the active memtable, unless entries are being applied. It needs
// no quorum, and does not block.
func (n *Node) FreezeMemtable() { n.machine.FreezeMemtable() }

// DiskShortage reports whether the cluster rejects new samples, including scrapes and the results of
// rules, because no quorum has enough free disk space. It does not block.
func (n *Node) DiskShortage() bool { return n.disk.Shortage() }

// DiskWarning returns a sentence that names what occupies this node's disk, or "" unless it is low.
func (n *Node) DiskWarning() string { return n.upkeep.DiskWarning() }

// SetImports lets the node delete the files of imports whose blocks have been replaced. Package
// imports calls it before Start.
func (n *Node) SetImports(imports disk.Imports) { n.upkeep.SetImports(imports) }

// SetOldestNotUploaded lets the node report the disk space of the blocks that await upload. oldest
// returns math.MaxInt64 without a bucket. It must be called before Start.
func (n *Node) SetOldestNotUploaded(oldest func() int64) { n.upkeep.SetOldestNotUploaded(oldest) }
