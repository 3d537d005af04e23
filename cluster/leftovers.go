// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/internal/disk/leftover"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// settleLeftovers deletes the files of the previous process if the snapshot and the verified log
// replace them, and otherwise once the other nodes have. See package leftover.
func (n *Node) settleLeftovers() error {
	last, err := n.log.Log.LastIndex()
	if err != nil {
		return err
	}
	snapshot, _ := n.snapshots.Newest()
	end, needed := max(last, snapshot), leftover.Position(n.cfg.Dir)
	if needed > end {
		cause := fmt.Errorf("the log and snapshots end at index %d, but the blocks reach index %d, as in a file copy of a running node", end, needed)
		if err := n.beginRecovery(&raftlog.CorruptionError{Part: raftlog.PartLog, File: n.raftDir(), Err: cause}); err != nil {
			return err
		}
	}
	hasBlocks := needed > 0
	canReplay := !n.recovery.Active() && (!hasBlocks || n.hasImportFiles(snapshot+1, last))
	if canReplay {
		return leftover.Discard(n.cfg.Dir) // At once, because the replay may need the disk space.
	}
	n.leftoverIndex = needed
	n.Go(n.discardLeftoversWhenCurrent)
	return nil
}

// hasImportFiles reports whether the blocks of all imports in the given log entries are on disk.
func (n *Node) hasImportFiles(first, last uint64) bool {
	for i := first; i <= last; i++ {
		var e raft.Log
		if n.log.Read(i, &e) != nil {
			return false
		}
		if e.Type != raft.LogCommand || entry.KindOf(e.Data) != entry.KindImport {
			continue
		}
		kind, payload, err := entry.Open(e.Data)
		if err != nil {
			return false
		}
		decoded, err := entry.Decode(kind, payload, nil)
		if err != nil {
			return false
		}
		x := decoded.(entry.Import)
		for _, b := range x.Blocks {
			if b.Check(filepath.Join(n.cfg.Dir, "imports", x.ID), false, nil) != nil {
				return false
			}
		}
	}
	return true
}

func (n *Node) discardLeftoversWhenCurrent(ctx context.Context) {
	for ; ctx.Err() == nil; Sleep(ctx, time.Second) {
		_, caughtUp := n.freshness.Age()
		if !caughtUp || n.recovery.Active() {
			continue
		}
		if err := leftover.Discard(n.cfg.Dir); err != nil {
			n.logger.Error("Failed to delete the leftover files of an earlier process; the next start tries again", "err", err)
		}
		return
	}
}

// lostData is like lostSnapshot, but also covers snapshots that are missing altogether.
func (n *Node) lostData() error {
	err := n.lostSnapshot()
	if err != nil || !n.recovery.Active() || n.leftoverIndex <= n.appliedIndex() {
		return err
	}
	return fmt.Errorf("node %s has blocks that its log and snapshots cannot replace, so it needs a quorum of intact nodes; "+
		"if there is none, keep all data directories, stop the nodes and salvage the readable data with: deucalion recover %s", n.id, n.cfg.Dir)
}
