// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package survivor makes a cluster of one from what one node still has, after the disks of a majority are lost. These are the steps:
//
//  1. All of it is applied, as at a start. Entries at the end may never have been committed. They are kept: nobody is left
//     who knows, and an entry that was acknowledged must not be missing.
//  2. The state gets a new cluster id, so that the old members cannot take the node back, see identity.Recovered.
//  3. One more snapshot is published, whose configuration has this node alone. Its index is beyond the log, which therefore
//     counts no more. This is one rename: before it nothing has changed, after it all is done.
//  4. The old log and snapshots are moved to <Dir>/before-recovery-<time>.
//
// hashicorp/raft's RecoverCluster does the like, but would keep the cluster id, and gives the snapshot an index that our
// state machine has not seen.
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

// asidePrefix names the directory that a recovery puts the old Raft state into.
const asidePrefix = "before-recovery-"

// Remains is what the data directory of a node that does not run still has. Not goroutine-safe.
type Remains struct {
	NodeID string
	Voters []string // of the newest configuration
	// Index and Term are those of the last entry that can be read, in the log or in a snapshot.
	Index, Term uint64
	// Written is when a leader took that entry in, or when the snapshot was made.
	Written time.Time
	// Snapshot is the index of the newest snapshot, 0 if there is none.
	Snapshot uint64
	// Problems say what cannot be read.
	Problems []string

	// ClusterID and Newest, the time of the newest sample in milliseconds, are known after Replay. Newest is
	// storage.NoTime if there is no sample.
	ClusterID string
	Newest    int64

	dir       string
	kind      string // of the log store
	logger    *slog.Logger
	snapshots *snapshots.Store
	stores    *raftlog.Stores // nil if they cannot be read
	end       uint64          // no entry was ever written after it
	fsm       *fsm.FSM
}

// Open reads what the data directory dir has. The caller holds the directory's lock, and calls Close.
func Open(dir string, logger *slog.Logger) (_ *Remains, err error) {
	r := &Remains{dir: dir, kind: raftlog.WAL, logger: logger}
	id, err := identity.Read(dir)
	if err != nil {
		return nil, fmt.Errorf("%s is no data directory of a node, or its id is lost: %w", dir, err)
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
	r.Index, r.Written, r.end = r.Snapshot, r.snapshots.NewestTime(), max(r.Snapshot, r.snapshots.Damaged())
	if r.snapshots.Damaged() > r.Snapshot {
		r.Problems = append(r.Problems, fmt.Sprintf("the snapshot at index %d is damaged", r.snapshots.Damaged()))
	}
	var d *raftlog.Damage
	r.stores, err = r.openStores()
	if err == nil {
		err = r.readLog()
	}
	if errors.As(err, &d) { // what is in the snapshots can still be had
		r.Problems = append(r.Problems, err.Error())
		err = nil
	}
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	if r.Index == 0 {
		return nil, errors.Join(fmt.Errorf("%s holds no data: node %s has no snapshot and no log that can be read", dir, r.NodeID), r.Close())
	}
	return r, nil
}

func (r *Remains) openStores() (*raftlog.Stores, error) {
	zero := func() uint64 { return 0 } // nothing is cut off a log that is only looked at
	return raftlog.Open(raftlog.Options{
		Dir: filepath.Join(r.dir, "raft"), Kind: r.kind, SegmentBytes: 64 << 20, WriteTimeout: time.Minute,
		KeepFrom: zero, Snapshot: zero, Applied: zero, Logger: r.logger, Metrics: raftlog.NewMetrics(nil), OnFatal: func(error) {},
	})
}

// readLog finds the end of what can be applied after the snapshot.
func (r *Remains) readLog() error {
	first, last, err := raftlog.Bounds(r.stores.Log)
	if err != nil {
		return err
	}
	mark := r.stores.DurableEnd()
	r.end = max(r.end, last, mark)
	if last > r.Snapshot && first > r.Snapshot+1 {
		r.Problems = append(r.Problems, fmt.Sprintf("the log begins at %d, so entries %d to %d are missing, and what follows them is of no use", first, r.Snapshot+1, first-1))
		return nil
	}
	for i := r.Snapshot + 1; i <= last; i++ {
		var l raft.Log
		if err := r.stores.Read(i, &l); errors.Is(err, entry.ErrNewer) {
			return err
		} else if err != nil {
			r.Problems = append(r.Problems, fmt.Sprintf("the log ends at %d, and what follows entry %d cannot be read: %v", r.end, i-1, err))
			return nil
		}
		if l.Type == raft.LogConfiguration {
			r.Voters = raftnet.Voters(raft.DecodeConfiguration(l.Data).Servers)
		}
		r.Index, r.Term, r.Written = l.Index, l.Term, l.AppendedAt
	}
	if mark > max(last, r.Snapshot) {
		r.Problems = append(r.Problems, fmt.Sprintf("entries %d to %d were written and are gone", max(last, r.Snapshot)+1, mark))
	}
	return nil
}

// Newer tells whether r has more than o, as Raft would decide it in an election.
func (r *Remains) Newer(o *Remains) bool {
	return r.Term > o.Term || r.Term == o.Term && r.Index > o.Index
}

// Replay applies all that is there. It takes as long as a start after a crash, and changes nothing that counts.
func (r *Remains) Replay(ctx context.Context) (err error) {
	if r.fsm, err = fsm.Open(fsm.Options{Dir: r.dir, Logger: r.logger}, ""); err != nil {
		return err
	}
	if err := r.snapshots.Restore(r.fsm); err != nil {
		return err
	}
	r.fsm.SetImportFiles(imports.OpenOffline(r.dir, r.logger, func(index uint64) {
		r.Problems = append(r.Problems, fmt.Sprintf("the blocks of the import at index %d are not here, so it is left out; import them again", index))
	}))
	r.fsm.SkipDigests(r.end)
	if index, _ := r.fsm.Applied(); index != r.Snapshot {
		return fmt.Errorf("%w: the snapshot at index %d cannot be restored; run the command again, which uses the one before", durable.ErrDamaged, r.Snapshot)
	}
	for i := r.Snapshot + 1; i <= r.Index && ctx.Err() == nil; i++ {
		var l raft.Log
		if err := r.stores.Read(i, &l); err != nil {
			return err
		}
		if l.Type == raft.LogCommand {
			r.fsm.Apply(l.Index, l.Term, l.Data)
		}
		if err := r.fsm.Err(); err != nil {
			return err
		}
		r.fsm.Publish(l.Index, l.Term)
	}
	r.ClusterID, r.Newest = r.fsm.Settings().ClusterID, r.fsm.MaxTime()
	return ctx.Err()
}

// Recover makes a cluster of this node alone, after Replay, and returns where the old Raft state was put.
func (r *Remains) Recover(ctx context.Context) (aside string, err error) {
	index, term := r.end+1, r.Term
	if r.stores != nil {
		current, err := r.stores.Term()
		if err != nil {
			return "", err
		}
		term = max(term, current)
	}
	r.fsm.Apply(index, term, entry.EncodeNoop())
	r.fsm.RenameCluster(identity.Recovered(r.ClusterID, time.Now()))
	r.fsm.Publish(index, term)
	if err := r.publish(ctx, index, term); err != nil {
		return "", fmt.Errorf("nothing was changed: %w", err)
	}
	r.ClusterID, r.Voters = r.fsm.Settings().ClusterID, []string{r.NodeID}
	aside = filepath.Join(r.dir, asidePrefix+time.Now().UTC().Format("20060102T150405Z"))
	if err := r.setAside(aside, term); err != nil {
		return "", fmt.Errorf("the node is recovered, but its old Raft state could not be put aside: %w", err)
	}
	return aside, nil
}

// publish makes the snapshot from which the node will start.
func (r *Remains) publish(ctx context.Context, index, term uint64) error {
	// The address is never used: a node does not dial itself by it.
	self := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(r.NodeID), Address: raft.ServerAddress(r.NodeID)}}}
	snapshot, err := r.fsm.Snapshot()
	if err != nil {
		return err
	}
	defer snapshot.Release()
	sink, err := r.snapshots.Create(1, index, term, self, index, nil)
	if err != nil {
		return err
	}
	if err := snapshots.Persist(ctx, snapshot, sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// setAside moves away what the new snapshot replaces: all of the log, all older snapshots, and term and vote if they cannot
// be read.
func (r *Remains) setAside(aside string, term uint64) error {
	snapDir := r.snapshots.Path()
	moves := raftlog.Files(filepath.Join(r.dir, "raft"), r.kind, r.stores == nil)
	if r.stores != nil {
		if err := r.stores.Close(); err != nil {
			return err
		}
	}
	es, err := os.ReadDir(snapDir)
	if err != nil {
		return err
	}
	for _, e := range es {
		if e.Name() != r.snapshots.NewestID() {
			moves = append(moves, filepath.Join(snapDir, e.Name()))
		}
	}
	for _, from := range moves {
		to := filepath.Join(aside, strings.TrimPrefix(from, r.dir))
		if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
			return err
		}
		if err := os.Rename(from, to); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	if r.stores, err = r.openStores(); err != nil {
		return err
	}
	if current, err := r.stores.Term(); err != nil || current >= term {
		return err
	}
	return r.stores.SetTerm(term)
}

// Close gives the directory back. What Recover has not done has changed nothing.
func (r *Remains) Close() error {
	var errs []error
	if r.fsm != nil {
		errs = append(errs, r.fsm.Close())
	}
	if r.stores != nil {
		errs = append(errs, r.stores.Close())
	}
	return errors.Join(errs...)
}

// Others are the voters but this node.
func (r *Remains) Others() []string {
	return slices.DeleteFunc(slices.Clone(r.Voters), func(id string) bool { return id == r.NodeID })
}
