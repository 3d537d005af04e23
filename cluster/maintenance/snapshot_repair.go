// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// snapshotRepairer acts on the files of the newest snapshot that this node has failed to send. A
// block in use is scrubbed, which leads to its repair. Any other file is replaced by taking a new
// snapshot. Until the newest snapshot is intact, the node is unfit to lead, because only the leader
// offers snapshots, and the repair of a block waits for the node that needs one.
type snapshotRepairer struct {
	fsm         *fsm.FSM
	store       *snapshotstore.Store
	snapshotter *snapshotter
	logger      *slog.Logger

	result atomic.Pointer[health.Result] // Nil while no file is corrupt.

	// Only used by run.
	corrupt   map[string]error // By path within the snapshot.
	verified  string           // The ID of the snapshot that corrupt describes.
	refreshAt time.Time        // When to take a new snapshot, or zero if that would not help.
}

func newSnapshotRepairer(c Config, s *snapshotter) *snapshotRepairer {
	return &snapshotRepairer{fsm: c.FSM, store: c.Snapshots, snapshotter: s, logger: c.Logger, corrupt: map[string]error{}}
}

// check is the health check for health.CorruptSnapshot.
func (r *snapshotRepairer) check() health.Result {
	result := r.result.Load()
	if result == nil {
		return health.OK()
	}
	return *result
}

// run returns when ctx is done.
func (r *snapshotRepairer) run(ctx context.Context) {
	for {
		var recheck <-chan time.Time
		if len(r.corrupt) > 0 {
			recheck = time.After(snapshotCheckInterval)
		}
		select {
		case <-ctx.Done():
			return
		case path := <-r.store.Failures():
			r.examine(path)
		case <-recheck:
		}
		r.forgetReplacedFiles()
		r.refreshIfDue(ctx)
	}
}

// examine reads a file again, because the failure may have been transient or in an older snapshot.
func (r *snapshotRepairer) examine(path string) {
	if r.corrupt[path] != nil {
		return
	}
	id := r.store.NewestID()
	err := r.store.VerifyFile(path)
	if err == nil {
		return
	}
	// A lack of file descriptors or a failed disk is no fault of the file, and has its own reaction.
	if durable.IsSystemError(err) && !errors.Is(err, fs.ErrPermission) {
		r.logger.Error("Cannot read a file of the Raft snapshot for another node", "err", err)
		return
	}
	r.logger.Error("Cannot send a corrupt or unreadable file of the Raft snapshot to another node; check the disk", "err", err)
	if len(r.corrupt) == 0 {
		r.verified = id
	}
	r.corrupt[path] = err
	block, isData, inBlock := snapshotstore.BlockOf(path)
	inUse := inBlock && r.fsm.Storage().ScrubBlock(block)
	// A new snapshot would link the data of a block in use again, and displace an older snapshot that
	// may be intact.
	if !inUse || !isData {
		r.refreshAt = time.Now()
	}
}

// forgetReplacedFiles updates the result of check.
func (r *snapshotRepairer) forgetReplacedFiles() {
	id := r.store.NewestID()
	if id != r.verified {
		r.verified = id
		maps.DeleteFunc(r.corrupt, func(path string, _ error) bool { return r.store.VerifyFile(path) == nil })
	}
	for _, err := range r.corrupt {
		r.result.Store(new(health.Degradedf("other nodes cannot catch up from its Raft snapshot: %v; check its disk", err)))
		return
	}
	r.result.Store(nil)
	r.refreshAt = time.Time{}
}

func (r *snapshotRepairer) refreshIfDue(ctx context.Context) {
	if r.refreshAt.IsZero() || time.Now().Before(r.refreshAt) {
		return
	}
	r.refreshAt = time.Time{}
	err := r.snapshotter.checkSpace()
	if err == nil {
		err = r.snapshotter.refresh(ctx)
	}
	if err != nil && ctx.Err() == nil {
		r.refreshAt = time.Now().Add(snapshotRetryInterval)
		r.logger.Warn("Cannot replace the corrupt Raft snapshot, will retry", "err", err)
	}
}
