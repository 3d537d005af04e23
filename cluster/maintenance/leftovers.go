// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// SettleLeftovers deletes the files of the previous process if the snapshot and the verified log
// replace them, and otherwise once the other nodes have. See cluster/snapshotstore/leftover.go.
func (l *Log) SettleLeftovers() error {
	last, err := l.stores.Log.LastIndex()
	if err != nil {
		return err
	}
	snapshot, _ := l.snapshots.Newest()
	end, needed := max(last, snapshot), snapshotstore.LeftoverPosition(l.cfg.Dir)
	if needed > end {
		cause := fmt.Errorf("the log and snapshots end at index %d, but the blocks reach index %d, as in a file copy of a running node", end, needed)
		if err := l.beginRecovery(&raftlog.CorruptionError{Part: raftlog.PartLog, File: l.cfg.RaftDir, Err: cause}); err != nil {
			return err
		}
	}
	hasBlocks := needed > 0
	canReplay := !l.recovery.Active() && (!hasBlocks || l.hasImportFiles(snapshot+1, last))
	if canReplay {
		return snapshotstore.DiscardLeftover(l.cfg.Dir) // At once, because the replay may need the disk space.
	}
	l.leftoverIndex = needed
	l.life.Go(l.discardLeftoversWhenCurrent)
	return nil
}

// hasImportFiles reports whether the blocks of all imports in the given log entries are on disk.
func (l *Log) hasImportFiles(first, last uint64) bool {
	for i := first; i <= last; i++ {
		var e raft.Log
		if l.stores.Read(i, &e) != nil {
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
			if b.Check(filepath.Join(l.cfg.Dir, "imports", x.ID), false, nil) != nil {
				return false
			}
		}
	}
	return true
}

func (l *Log) discardLeftoversWhenCurrent(ctx context.Context) {
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, time.Second) {
		_, caughtUp := l.freshness.Age()
		if !caughtUp || l.recovery.Active() {
			continue
		}
		if err := snapshotstore.DiscardLeftover(l.cfg.Dir); err != nil {
			l.logger.Error("Failed to delete the leftover files of an earlier process; the next start tries again", "err", err)
		}
		return
	}
}

// LostData returns an error while this node lacks data that only other nodes can replace, because a
// snapshot is corrupt or missing.
func (l *Log) LostData() error {
	err := l.lostSnapshot()
	if err != nil || !l.recovery.Active() || l.leftoverIndex <= l.appliedIndex() {
		return err
	}
	return fmt.Errorf("node %s has blocks that its log and snapshots cannot replace, so it needs a quorum of intact nodes; "+
		"if there is none, keep all data directories, stop the nodes and salvage the readable data with: deucalion recover %s", l.cfg.ID, l.cfg.Dir)
}
