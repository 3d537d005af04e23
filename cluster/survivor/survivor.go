// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package survivor implements forced recovery, like etcd's --force-new-cluster: after a quorum of
// disks is lost, it turns one surviving data directory into a single-node cluster.
//
//  1. The whole log is applied, as at startup. Its last entries may never have been committed. They
//     are kept, because no node can tell anymore, and an acknowledged entry must not be lost.
//  2. The state gets a new cluster ID, so that the old members cannot reclaim the node; see
//     identity.Recovered.
//  3. A snapshot is published whose configuration contains only this node. Its index is past the
//     end of the log, so it supersedes the log. The snapshot's rename is the atomic commit point of
//     the recovery.
//  4. The old log and snapshots are moved to <Dir>/before-recovery-<time>.
//
// hashicorp/raft's RecoverCluster is similar, but it would keep the cluster ID and give the
// snapshot an index that the FSM has not applied.
package survivor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/identity"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/raftnet"
	"github.com/deucaliondb/deucalion/cluster/snapshots"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// backupPrefix is the name prefix of the directory to which the old Raft state is moved.
const backupPrefix = "before-recovery-"

// DataDir describes the recoverable contents of a stopped node's data directory. It is not safe for
// concurrent use.
type DataDir struct {
	NodeID string
	Voters []string // Voters in the newest configuration.
	// Index and Term identify the last readable entry in the log or snapshot.
	Index, Term uint64
	// Written is when the leader appended that entry, or when the snapshot was taken.
	Written time.Time
	// Snapshot is the index of the newest snapshot, or 0 if there is none.
	Snapshot uint64
	// Problems describes any data that is missing or corrupt.
	Problems []string

	// ClusterID and Newest are set by Replay. Newest is the timestamp of the newest sample in
	// milliseconds, or storage.NoTime if there are no samples.
	ClusterID string
	Newest    int64

	dir       string
	kind      string // Kind of log store.
	logger    *slog.Logger
	snapshots *snapshots.Store
	stores    *raftlog.Stores // Nil if the stores are corrupt.
	end       uint64          // Highest index that was ever written.
	fsm       *fsm.FSM
}

// Open inspects the data directory dir. The caller must hold the directory's lock and must call
// Close.
func Open(dir string, logger *slog.Logger) (_ *DataDir, err error) {
	r := &DataDir{dir: dir, kind: raftlog.WAL, logger: logger}
	id, err := identity.Read(dir)
	if err != nil {
		return nil, fmt.Errorf("%s is not a node's data directory, or its node ID is lost: %w", dir, err)
	}
	r.NodeID = id
	if raftlog.Has(filepath.Join(dir, "raft"), raftlog.BoltDB) {
		r.kind = raftlog.BoltDB
	}
	if r.snapshots, err = snapshots.Open(dir, logger); err != nil {
		return nil, err
	}
	if c, ok := r.snapshots.Configuration(); ok {
		r.Voters = raftnet.Voters(c.Servers)
	}
	r.Snapshot, r.Term = r.snapshots.Newest()
	r.Index, r.Written, r.end = r.Snapshot, r.snapshots.NewestTime(), max(r.Snapshot, r.snapshots.CorruptIndex())
	if r.snapshots.CorruptIndex() > r.Snapshot {
		r.Problems = append(r.Problems, fmt.Sprintf("the snapshot at index %d is corrupt", r.snapshots.CorruptIndex()))
	}
	var d *raftlog.CorruptionError
	r.stores, err = r.openStores()
	if err == nil {
		err = r.readLog()
	}
	if errors.As(err, &d) { // The snapshots may still be usable.
		r.Problems = append(r.Problems, err.Error())
		err = nil
	}
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	if r.Index == 0 {
		return nil, errors.Join(fmt.Errorf("%s holds no data: node %s has no readable snapshot or log", dir, r.NodeID), r.Close())
	}
	return r, nil
}

func (d *DataDir) openStores() (*raftlog.Stores, error) {
	zero := func() uint64 { return 0 } // Never truncate the log while inspecting it.
	return raftlog.Open(raftlog.Options{
		Dir: filepath.Join(d.dir, "raft"), Kind: d.kind, SegmentBytes: 64 << 20, WriteTimeout: time.Minute,
		KeepFrom: zero, Snapshot: zero, Applied: zero, Logger: d.logger, Metrics: raftlog.NewMetrics(nil), OnFatal: func(error) {},
	})
}

// readLog finds the last entry that can be applied on top of the snapshot.
func (d *DataDir) readLog() error {
	first, last, err := raftlog.Bounds(d.stores.Log)
	if err != nil {
		return err
	}
	mark := d.stores.DurableEnd()
	d.end = max(d.end, last, mark)
	if last > d.Snapshot && first > d.Snapshot+1 {
		d.Problems = append(d.Problems, fmt.Sprintf("the log begins at index %d, so entries %d to %d are missing and later entries cannot be applied",
			first, d.Snapshot+1, first-1))
		return nil
	}
	for i := d.Snapshot + 1; i <= last; i++ {
		var l raft.Log
		if err := d.stores.Read(i, &l); errors.Is(err, entry.ErrNewer) {
			return err
		} else if err != nil {
			d.Problems = append(d.Problems, fmt.Sprintf("the log ends at index %d, but the entries after %d cannot be read: %v",
				d.end, i-1, err))
			return nil
		}
		if l.Type == raft.LogConfiguration {
			d.Voters = raftnet.Voters(raft.DecodeConfiguration(l.Data).Servers)
		}
		d.Index, d.Term, d.Written = l.Index, l.Term, l.AppendedAt
	}
	if mark > max(last, d.Snapshot) {
		d.Problems = append(d.Problems, fmt.Sprintf("entries %d to %d were written but are missing", max(last, d.Snapshot)+1, mark))
	}
	return nil
}

// Newer reports whether r is more up to date than o, by the rule that Raft uses in elections.
func (d *DataDir) Newer(o *DataDir) bool {
	return d.Term > o.Term || d.Term == o.Term && d.Index > o.Index
}

// Replay restores the snapshot and applies all readable entries. It takes as long as a restart
// after a crash and does not change the node's logical state.
func (d *DataDir) Replay(ctx context.Context) (err error) {
	if d.fsm, err = fsm.Open(fsm.Options{Dir: d.dir, Logger: d.logger}, ""); err != nil {
		return err
	}
	if err := d.snapshots.Restore(d.fsm); err != nil {
		return err
	}
	d.fsm.SetImportFiles(imports.OpenOffline(d.dir, d.logger, func(index uint64) {
		d.Problems = append(d.Problems, fmt.Sprintf("the blocks of the import at index %d are missing, so the import is skipped; import them again",
			index))
	}))
	d.fsm.SkipDigests(d.end)
	if index, _ := d.fsm.Applied(); index != d.Snapshot {
		return fmt.Errorf("%w: the snapshot at index %d cannot be restored; run the command again to use the previous snapshot",
			durable.ErrCorrupt, d.Snapshot)
	}
	for i := d.Snapshot + 1; i <= d.Index && ctx.Err() == nil; i++ {
		var l raft.Log
		if err := d.stores.Read(i, &l); err != nil {
			return err
		}
		if l.Type == raft.LogCommand {
			d.fsm.Apply(l.Index, l.Term, l.Data)
		}
		if err := d.fsm.Err(); err != nil {
			return err
		}
		d.fsm.Publish(l.Index, l.Term)
	}
	d.ClusterID, d.Newest = d.fsm.Settings().ClusterID, d.fsm.MaxTime()
	return ctx.Err()
}

// Recover turns the node into a single-node cluster and returns the directory that holds the old
// Raft state. Replay must be called first.
func (d *DataDir) Recover(ctx context.Context) (backupDir string, err error) {
	index, term := d.end+1, d.Term
	if d.stores != nil {
		current, err := d.stores.Term()
		if err != nil {
			return "", err
		}
		term = max(term, current)
	}
	d.fsm.Apply(index, term, entry.EncodeNoop())
	d.fsm.RenameCluster(identity.Recovered(d.ClusterID, time.Now()))
	d.fsm.Publish(index, term)
	if err := d.publish(ctx, index, term); err != nil {
		return "", fmt.Errorf("nothing was changed: %w", err)
	}
	d.ClusterID, d.Voters = d.fsm.Settings().ClusterID, []string{d.NodeID}
	backupDir = filepath.Join(d.dir, backupPrefix+time.Now().UTC().Format("20060102T150405Z"))
	if err := d.moveOldState(backupDir, term); err != nil {
		return "", fmt.Errorf("the node was recovered, but moving its old Raft state failed: %w", err)
	}
	return backupDir, nil
}

// publish writes the snapshot from which the node will start.
func (d *DataDir) publish(ctx context.Context, index, term uint64) error {
	// The address is a placeholder, because a node never dials itself.
	self := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(d.NodeID), Address: raft.ServerAddress(d.NodeID)}}}
	snapshot, err := d.fsm.Snapshot()
	if err != nil {
		return err
	}
	defer snapshot.Release()
	sink, err := d.snapshots.Create(1, index, term, self, index, nil)
	if err != nil {
		return err
	}
	if err := snapshots.Persist(ctx, snapshot, sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// moveOldState moves everything that the new snapshot supersedes to backupDir: the log, all older
// snapshots and, if the stores are corrupt, the stable store.
func (d *DataDir) moveOldState(backupDir string, term uint64) error {
	snapDir := d.snapshots.Path()
	moves := raftlog.Files(filepath.Join(d.dir, "raft"), d.kind, d.stores == nil)
	if d.stores != nil {
		if err := d.stores.Close(); err != nil {
			return err
		}
	}
	es, err := os.ReadDir(snapDir)
	if err != nil {
		return err
	}
	for _, e := range es {
		if e.Name() != d.snapshots.NewestID() {
			moves = append(moves, filepath.Join(snapDir, e.Name()))
		}
	}
	for _, from := range moves {
		to := filepath.Join(backupDir, strings.TrimPrefix(from, d.dir))
		if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
			return err
		}
		if err := os.Rename(from, to); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	if d.stores, err = d.openStores(); err != nil {
		return err
	}
	if current, err := d.stores.Term(); err != nil || current >= term {
		return err
	}
	return d.stores.SetTerm(term)
}

// Close releases the data directory. Unless Recover was called, the node's state is unchanged.
func (d *DataDir) Close() error {
	var errs []error
	if d.fsm != nil {
		errs = append(errs, d.fsm.Close())
	}
	if d.stores != nil {
		errs = append(errs, d.stores.Close())
	}
	return errors.Join(errs...)
}

// Others returns the voters other than this node.
func (d *DataDir) Others() []string {
	return slices.DeleteFunc(slices.Clone(d.Voters), func(id string) bool { return id == d.NodeID })
}
