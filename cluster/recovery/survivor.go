// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package recovery

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/membership"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/durable"
)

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
	// Corrupt describes the files that are missing or corrupt, and Problems the data that is lost
	// because no other file has it. Replay adds to both.
	Corrupt  []string
	Problems []string

	// ClusterID and Newest are set by Replay. Newest is the timestamp of the newest sample in
	// milliseconds, or storage.NoTime if there are no samples.
	ClusterID string
	Newest    int64

	dir string
	// scratch holds all files that are written before the commit point. After a crash, the next
	// Open or the next start of the node removes it.
	scratch     string
	kind        string // Kind of log store.
	logger      *slog.Logger
	snapshots   []snapshotstore.Found
	inventory   map[ulid.ULID]*copies
	log         logCopy
	end         uint64 // Highest index that was ever written.
	currentTerm uint64 // From the stable store.

	fsm  *fsm.FSM
	lost tombstones.Intervals // Time ranges in which samples may be missing.
	// mostlyKept holds the time ranges of blocks that were recovered whole or nearly so.
	mostlyKept tombstones.Intervals
	lostChunks int
	// stateLostFrom is the first entry that the replicated state does not reflect, or 0.
	stateLostFrom uint64
}

// Open inspects the data directory dir. The caller must hold the directory's lock and must call
// Close.
func Open(dir string, logger *slog.Logger) (_ *DataDir, err error) {
	d := &DataDir{logger: logger}
	if d.NodeID, err = gossip.ReadID(dir); err != nil {
		return nil, fmt.Errorf("%s is not a node's data directory, or its node ID is lost: %w", dir, err)
	}
	if d.dir, err = filepath.Abs(dir); err != nil { // The scratch directory has symbolic links.
		return nil, err
	}
	d.scratch = filepath.Join(d.snapshotsDir(), snapshotstore.RecoveryScratch)
	if err := d.open(); err != nil {
		return nil, errors.Join(durable.WithAdvice(err, dir), d.Close())
	}
	return d, nil
}

func (d *DataDir) open() (err error) {
	if err := errors.Join(os.RemoveAll(d.scratch), os.MkdirAll(d.scratch, 0o750)); err != nil {
		return err
	}
	if d.snapshots, err = snapshotstore.Find(d.dir); err != nil {
		return err
	}
	if err := d.takeInventory(); err != nil {
		return err
	}
	for _, s := range d.snapshots {
		if s.Servers != nil {
			d.Voters = raftnode.Voters(s.Servers)
		}
	}
	s := d.newestSnapshot()
	d.Snapshot, d.Index, d.end = s.Index, s.Index, s.Index
	d.Term, d.Written = s.Term, s.Taken
	if err := d.openLog(); err != nil {
		return err
	}
	if err := d.scanLog(); err != nil {
		return err
	}
	if d.Index == 0 && len(d.inventory) == 0 {
		return fmt.Errorf("%s holds no data: node %s has no readable snapshot, log or block", d.dir, d.NodeID)
	}
	return nil
}

func (d *DataDir) snapshotsDir() string { return filepath.Join(d.dir, "snapshots-raft") }

// newestSnapshot returns the zero value if there is no snapshot.
func (d *DataDir) newestSnapshot() (s snapshotstore.Found) {
	if n := len(d.snapshots); n > 0 {
		s = d.snapshots[n-1]
	}
	return s
}

func (d *DataDir) problem(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if !slices.Contains(d.Problems, text) {
		d.Problems = append(d.Problems, text)
	}
}

func (d *DataDir) corrupt(format string, args ...any) {
	d.Corrupt = append(d.Corrupt, strings.TrimPrefix(fmt.Sprintf(format, args...), durable.ErrCorrupt.Error()+": "))
}

// isStateLost reports whether no copy of the replicated state is left, not even an outdated one.
func (d *DataDir) isStateLost() bool { return d.stateLostFrom == 1 }

// isTailLost reports whether entries after the last readable one are known or likely to be missing.
func (d *DataDir) isTailLost() bool { return d.Index < d.end || d.Index == 0 || d.log.stores == nil }

// Close releases the data directory. Unless Recover was called, the node's state is unchanged.
func (d *DataDir) Close() (err error) {
	if d.fsm != nil {
		err = d.fsm.Close()
	}
	err = errors.Join(err, d.log.close(), os.RemoveAll(d.scratch))
	d.fsm, d.log, d.scratch = nil, logCopy{}, ""
	return err
}

// Others returns the voters other than this node.
func (d *DataDir) Others() []string {
	return slices.DeleteFunc(slices.Clone(d.Voters), func(id string) bool { return id == d.NodeID })
}

// IsClone reports whether the node has refused to start because it found another copy of itself.
func (d *DataDir) IsClone() bool { return membership.CheckClone(d.dir) != nil }

// State returns the state machine that Replay has built. The caller must only read it.
func (d *DataDir) State() *fsm.FSM { return d.fsm }
