// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/deucaliondb/deucalion/cluster/diskspace"
	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/raftnet"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// AppliedEntry returns the log entry at index, which this node must have applied. The caller must
// not modify it. The result is nil for Raft's internal entries, and the error wraps ErrCompacted if
// the log no longer holds the entry. All but the newest entries are read from disk.
func (n *Node) AppliedEntry(index uint64) ([]byte, error) { return n.logReader.AppliedEntry(index) }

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
	last, err := n.log.Log.LastIndex()
	if err != nil {
		return err
	}
	return n.machine.Replay(ctx, n.log.Log, min(n.log.PreviousAppliedIndex(), last))
}

// openLog opens and verifies the Raft log and the stable store. A member of a multi-node cluster
// moves corrupt files aside and gets their content back from the other nodes; it does not vote
// until then (see package recovery). A single-node cluster has no other copy, so it fails to start.
func (n *Node) openLog(isNew bool) (err error) {
	snapshotIndex := func() uint64 { index, _ := n.snapshots.Newest(); return index }
	index, term := n.snapshots.Newest()
	n.log, err = raftlog.OpenVerified(raftlog.Options{
		Dir:          n.raftDir(),
		Kind:         n.cfg.LogStore,
		SegmentBytes: n.cfg.LogSegmentBytes,
		WriteTimeout: n.cfg.LogWriteTimeout,
		KeepFrom:     n.keepLogFrom,
		Snapshot:     snapshotIndex,
		Applied:      n.appliedIndex,
		Logger:       n.logger,
		Metrics:      raftlog.NewMetrics(n.cfg.Registerer),
		OnFatal:      n.life.fatal,
		Files:        n.cfg.Hooks.LogFiles,
		BeforeWrite:  n.cfg.Hooks.BeforeWrite,
	}, raftlog.NodeState{
		Snapshot:     index,
		SnapshotTerm: term,
		Damaged:      n.snapshots.CorruptIndex(),
		New:          isNew,
		TermLost:     n.recovery.Active(),
		OtherLog:     n.snapshots.LogDiverged(),
	}, n.beginRecovery)
	if err != nil {
		return err
	}
	if n.snapshots.LogDiverged() {
		if err := n.snapshots.LogReplaced(); err != nil {
			return err
		}
	}
	n.logReader = &raftlog.Reader{Log: n.log.Log, Applied: n.appliedIndex, Snapshot: snapshotIndex}
	n.Reader = n.logReader
	last, err := n.log.Log.LastIndex()
	n.fsm.SkipDigests(last)
	return err
}

// beginRecovery is called before a corrupt part of the Raft state is discarded. It puts the node
// into recovery if other nodes have a copy, and otherwise returns an error that prevents the start.
//
// Other nodes are assumed to have a copy if the newest intact snapshot lists other voters or,
// without a snapshot, if this node has seen peers or is configured to bootstrap with some. Peers
// alone are no evidence, because they may be the node itself. A snapshot that lists only this node
// overrides the flags: the node would elect itself at once and lose the data silently.
func (n *Node) beginRecovery(corruption *raftlog.CorruptionError) error {
	replicated := false
	c, hasSnapshot := n.snapshots.Configuration()
	if hasSnapshot {
		replicated = slices.ContainsFunc(raftnet.Voters(c.Servers), func(id string) bool { return id != n.id })
	} else {
		seen, err := gossip.ReadSeen(filepath.Join(n.raftDir(), gossip.SeenFile))
		if durable.IsSystemError(err) {
			return err
		}
		expectsPeers := n.hasPeers() && n.cfg.BootstrapExpect > 1
		replicated = expectsPeers || len(seen) > 0
	}
	if !replicated {
		return fmt.Errorf("%w; no other node is known to have a copy: salvage the readable data with: deucalion recover %s;"+
			" or move the directory aside and restore a backup. Do not delete the directory, because it may be the last copy", corruption, n.cfg.Dir)
	}
	n.metrics.repairs.WithLabelValues(corruption.Part).Inc()
	return n.recovery.Begin(fmt.Sprintf("%s could not be used: %v", corruption.File, corruption.Err))
}

// lostSnapshot returns an error while this node lacks the data of a corrupt snapshot, and waits for
// a leader to replace it.
func (n *Node) lostSnapshot() error {
	index := n.snapshots.CorruptIndex()
	if !n.recovery.Active() || index <= n.appliedIndex() {
		return nil
	}
	return fmt.Errorf("the snapshot of node %s at index %d is corrupt, and a quorum of intact nodes must replace it; "+
		"if there is none, keep all data directories, stop the nodes and salvage the readable data with: deucalion recover %s",
		n.id, index, n.cfg.Dir)
}

// keepLogFrom returns the index after which the log is kept even if Raft wants to truncate it. It
// is called for every truncation. The log always reaches back to the oldest snapshot. It also keeps
// the entries that remote-write endpoints have not received yet, as long as they fit into
// Config.UnshippedLogBytes and into the space that writes do not need.
func (n *Node) keepLogFrom() uint64 {
	keep := n.snapshots.Oldest()
	sent, ok := n.fsm.MinSendPosition()
	wouldDropUnsent := ok && sent < keep
	if !wouldDropUnsent || n.disk.Level() != diskspace.OK || n.log == nil {
		return keep
	}
	last, err := n.log.Log.LastIndex()
	if err != nil {
		return keep
	}
	meanBytes, _ := n.log.MeanBytes()
	maxEntries := uint64(n.cfg.UnshippedLogBytes / meanBytes)
	unsentEntries := last - min(last, sent)
	if unsentEntries > maxEntries {
		sent = last - maxEntries
	}
	return min(keep, max(sent, n.unaffordableLog()))
}
