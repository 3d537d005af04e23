// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package recovery

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/membership"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// backupPrefix is the name prefix of the directory to which the old Raft state is moved.
const backupPrefix = "before-recovery-"

// Recover turns the node into a single-node cluster and returns the directory that holds the old
// Raft state. Replay must be called first. An interrupted recovery can be repeated.
func (d *DataDir) Recover(ctx context.Context) (backupDir string, err error) {
	// A successor would own the blocks in the bucket without knowing their deletes and retention
	// policy. An unrelated cluster only reads them, and inherits the deletes from the bucket.
	if d.isStateLost() {
		return d.recoverFrom(ctx, "")
	}
	return d.recoverFrom(ctx, d.ClusterID)
}

// RecoverClone is like Recover, for a copy of a cluster that still exists. The new cluster ID is
// unrelated to the old one, so the clone does not own the original's blocks and backups.
func (d *DataDir) RecoverClone(ctx context.Context) (backupDir string, err error) {
	return d.recoverFrom(ctx, "")
}

// recoverFrom creates a cluster that replaces the cluster predecessor, which may be empty.
func (d *DataDir) recoverFrom(ctx context.Context, predecessor string) (backupDir string, err error) {
	index, term := d.end+1, max(d.Term, d.currentTerm, 1)
	for _, c := range d.inventory {
		index = max(index, c.listed.Pos+1) // The blocks of a file copy can be newer than its log.
	}
	d.fsm.Apply(index, term, entry.EncodeNoop())
	d.fsm.RenameCluster(gossip.RecoveredID(predecessor, time.Now()))
	d.fsm.Publish(index, term)
	written, err := d.writeSnapshot(ctx, index, term)
	if err != nil {
		return "", fmt.Errorf("nothing was changed: %w", err)
	}
	d.ClusterID, d.Voters = d.fsm.Settings().ClusterID, []string{d.NodeID}
	backupDir, err = d.commit(written, term)
	if err != nil {
		return "", fmt.Errorf("the recovery is incomplete; run the command again: %w", err)
	}
	return backupDir, nil
}

// writeSnapshot writes the snapshot from which the node will start into the scratch directory.
func (d *DataDir) writeSnapshot(ctx context.Context, index, term uint64) (dir string, _ error) {
	defer progress.Begin(ctx, "Writing the snapshot", 0, progress.Percent).End()
	// The address is a placeholder, because a node never dials itself.
	self := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(d.NodeID), Address: raft.ServerAddress(d.NodeID)}}}
	store, err := snapshotstore.Open(filepath.Join(d.scratch, "result"), d.logger) // Apart from the live blocks.
	if err != nil {
		return "", err
	}
	snapshot, err := d.fsm.Snapshot()
	if err != nil {
		return "", err
	}
	defer snapshot.Release()
	sink, err := store.Create(1, index, term, self, index, nil)
	if err != nil {
		return "", err
	}
	if err := snapshotstore.Persist(ctx, snapshot, sink); err != nil {
		return "", errors.Join(err, sink.Cancel())
	}
	return filepath.Join(store.Path(), sink.ID()), sink.Close()
}

// commit publishes the snapshot in written, and moves everything that it supersedes to backupDir.
func (d *DataDir) commit(written string, term uint64) (backupDir string, _ error) {
	old, err := d.oldState()
	if err != nil {
		return "", err
	}
	if err := snapshotstore.KeepAll(d.dir); err != nil {
		return "", err
	}
	// With a new directory ID the node counts as new, so it inherits the retention in effect. Its
	// own flags may have been outvoted until now, and must not delete samples just because it is alone.
	if err := durable.Remove(filepath.Join(d.raftDir(), "directory-id")); err != nil {
		return "", err
	}
	// The snapshot links the old blocks, which an operator may have just copied here.
	if err := durable.SyncTree(written); err != nil {
		return "", err
	}
	if err := durable.Rename(written, filepath.Join(d.snapshotsDir(), filepath.Base(written))); err != nil {
		return "", err
	}
	for at := time.Now().UTC(); err == nil; at = at.Add(time.Second) {
		backupDir = filepath.Join(d.dir, backupPrefix+at.Format("20060102T150405Z"))
		_, err = os.Stat(backupDir)
	}
	for _, from := range old {
		to := filepath.Join(backupDir, strings.TrimPrefix(from, d.dir))
		if err := durable.MkdirPrivate(filepath.Dir(to)); err != nil {
			return "", err
		}
		err := durable.SyncTree(from) // A node does not sync live/.
		if err == nil {
			err = durable.Rename(from, to)
		}
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return "", err
		}
	}
	stores, err := d.openStores(d.raftDir(), d.kind)
	if err != nil {
		return "", err
	}
	return backupDir, errors.Join(stores.SetTerm(term), stores.Close(), membership.ForgetOrigin(d.dir))
}

// oldState returns the paths of all live blocks, logs and snapshots, and of the stable store if it is
// corrupt. The blocks come first, so that a repeated recovery never finds them without their deletes.
func (d *DataDir) oldState() ([]string, error) {
	var paths []string
	for _, path := range []string{filepath.Join(d.dir, "live"), filepath.Join(d.dir, snapshotstore.LeftoverName)} {
		if _, err := os.Stat(path); err == nil {
			paths = append(paths, path)
		}
	}
	termLost := d.currentTerm == 0
	paths = append(paths, raftlog.Files(d.raftDir(), d.kind, termLost)...)
	for _, dir := range []string{d.raftDir(), d.snapshotsDir()} {
		es, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		for _, e := range es {
			path := filepath.Join(dir, e.Name())
			isSnapshot := dir == d.snapshotsDir() && path != d.scratch
			isQuarantined := strings.Contains(e.Name(), durable.CorruptSuffix)
			if isSnapshot || isQuarantined {
				paths = append(paths, path)
			}
		}
	}
	return paths, nil
}
