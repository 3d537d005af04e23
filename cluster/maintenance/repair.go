// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// repairRetryInterval is how long a node waits when it is not its turn to repair.
	repairRetryInterval = 10 * time.Second
	// repairAnnounceDelay is the time between announcing a repair and starting it.
	repairAnnounceDelay = 200 * time.Millisecond
	// rebuildDelay gives the reclaimer and the caches time to free enough space for a catch-up.
	rebuildDelay = 2 * reclaimPause
)

// repairer restarts the node when one of its blocks is corrupt or its state is wrong. The next
// start moves the bad data aside and fetches it from the other nodes. It also restarts a node whose
// outdated data leaves no space for a catch-up; see cluster/snapshotstore/rebuild.go.
//
// The restart waits until the other members are healthy, and never happens in a single-node
// cluster. Until then the node keeps running, unless it hit the corruption while applying the log.
// Reads of the corrupt block fail, and a metric and a log line report the problem.
type repairer struct {
	id     string // The ID of this node.
	dir    string // The data directory.
	raft   *raftnode.Raft
	fsm    *fsm.FSM
	life   *raftnode.Lifecycle
	status *raftnode.Reporter
	logger *slog.Logger

	announced atomic.Bool // Whether protocol.RepairingAttr is published.

	shortages <-chan snapshotstore.Shortage
	// No snapshot has fit since stuckSince, with the applied index at stuckAt. Used only by run.
	stuckSince time.Time
	stuckAt    uint64
}

// run waits for a reason to restart, and then for this node's turn.
func (r *repairer) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.fsm.Corrupted():
			r.repairCorruption(ctx)
			return
		case s := <-r.shortages:
			if !r.needsRebuild(s) {
				continue
			}
			exiting := r.tryRebuild(ctx, s)
			if exiting {
				return
			}
		}
	}
}

func (r *repairer) repairCorruption(ctx context.Context) {
	err := r.fsm.Corruption()
	mark := func(dir string) error { return snapshotstore.VerifyBlocks(dir, r.fsm.Storage().SuspectBlocks()) }
	switch {
	case errors.Is(err, fsm.ErrDiverged):
		mark = func(string) error { return nil } // The blocks are intact. See snapshotstore.DropAfter.
	case errors.Is(err, fsm.ErrDiffers):
		mark = snapshotstore.QuarantineUnchecked
		// No checksum reveals the difference, so after any earlier restart the node would serve again.
		r.requestRepair(mark)
	}
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, repairRetryInterval) {
		voters := r.raft.Voters()
		if len(voters) == 1 && voters[0] == r.id {
			r.logger.Error("Data is corrupt and there is no other node to repair it from; restore the data directory from a backup", "err", err)
			return
		}
		committed := r.raft.CommitIndex()
		timeutil.Sleep(ctx, repairAnnounceDelay) // Lets the healthy voters store that index.
		isSafe := func(self string, members []peers.Status) bool { return peers.MayRepair(self, members, committed) }
		if !r.takeTurn(ctx, r.status.PollMembers, isSafe) {
			r.logger.Error("Data is corrupt; this node will restart to repair it once all other nodes are healthy", "err", err)
			continue
		}
		r.requestRepair(mark)
		r.life.Fatal(fmt.Errorf("%w; the next start repairs it from the other nodes", err))
		return
	}
}

func (r *repairer) requestRepair(mark func(dir string) error) {
	if err := mark(r.dir); err != nil {
		r.logger.Error("Cannot write the marker that requests a repair at the next start", "err", err)
	}
}

// needsRebuild reports whether a shortage has lasted for rebuildDelay, and a rebuild would end it.
func (r *repairer) needsRebuild(s snapshotstore.Shortage) bool {
	applied, _ := r.fsm.Applied()
	rewriting := r.fsm.Storage().DiskBudget().Reserved() > 0
	progressed := applied != r.stuckAt
	if r.stuckSince.IsZero() || progressed || rewriting {
		r.stuckSince, r.stuckAt = time.Now(), applied
	}
	caughtUp := applied >= s.Index
	stuck := time.Since(r.stuckSince) >= rebuildDelay
	if caughtUp || !stuck {
		return false
	}
	return s.Helps(r.fsm.Storage().DiskBudget().Spare(), snapshotstore.FreeableBytes(r.dir))
}

// tryRebuild makes the node exit for a rebuild if that is safe now, and reports whether it did.
func (r *repairer) tryRebuild(ctx context.Context, s snapshotstore.Shortage) bool {
	// The membership that this node knows is as outdated as its data.
	var voters []peers.Status
	poll := func(ctx context.Context) []peers.Status {
		voters = r.status.PollVotersOf(ctx, s.Leader)
		return voters
	}
	if !r.takeTurn(ctx, poll, s.Safe) {
		r.logger.Warn("Outdated data leaves no disk space for a catch-up; this node will restart to delete it once all other nodes are healthy")
		return false
	}
	grounds := snapshotstore.RebuildGrounds{Self: r.id, Index: s.Index, Voters: map[string]string{}}
	for _, v := range voters {
		grounds.Voters[v.ID] = v.Address
	}
	if err := snapshotstore.RequestRebuild(r.dir, grounds); err != nil {
		r.announced.Store(false)
		r.logger.Error("Cannot write the marker that requests a rebuild at the next start", "err", err)
		return false
	}
	r.life.Fatal(snapshotstore.ErrRebuildRequested)
	return true
}

// takeTurn reports whether this node may restart now. If so, it has announced the restart.
func (r *repairer) takeTurn(
	ctx context.Context, poll func(context.Context) []peers.Status, safe func(self string, members []peers.Status) bool,
) bool {
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, repairAnnounceDelay) {
		members := poll(ctx)
		other := firstRepairingPeer(members, r.id)
		otherGoesFirst := other != "" && other < r.id
		if !safe(r.id, members) || otherGoesFirst {
			break
		}
		// Check again after the announcement. Another node may have made the same decision at the
		// same time, and restarting both would lose the quorum.
		wasAnnounced := r.announced.Swap(true)
		if wasAnnounced && other == "" {
			return true
		}
	}
	r.announced.Store(false)
	return false
}

// firstRepairingPeer returns the lowest ID among the other members that have announced a repair or
// a requested restart, or "" if there is none. A repair counts even if its value is undecodable.
func firstRepairingPeer(members []peers.Status, self string) (first string) {
	for _, m := range members {
		announced := protocol.RepairingAttr.Get(m).Reported() || protocol.RestartField.Get(m).Value.Announced
		if m.ID != self && announced && (first == "" || m.ID < first) {
			first = m.ID
		}
	}
	return first
}
