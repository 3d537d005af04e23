// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/snapshots"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/attribute"
)

const (
	// repairRetryInterval is how long a node waits when it is not its turn to repair.
	repairRetryInterval = 10 * time.Second
	// repairAnnounceDelay is the time between announcing a repair and starting it.
	repairAnnounceDelay = 200 * time.Millisecond
)

// repairAttr is present while a node is about to restart for a repair.
var repairAttr = attribute.NewKey[bool]("repairs")

// repairer restarts the node when one of its blocks is corrupt or its state has diverged. The next
// start moves the bad data aside and fetches it from the other nodes.
//
// The restart waits until the other members are healthy, and never happens in a single-node
// cluster. Until then the node keeps running, unless it hit the corruption while applying the log.
// Reads of the corrupt block fail, and a metric and a log line report the problem.
type repairer struct {
	id     string // The ID of this node.
	dir    string // The data directory.
	raft   *raftHandle
	fsm    *fsm.FSM
	life   *lifecycle
	status *statusReporter
	logger *slog.Logger

	announced atomic.Bool // Whether repairAttr is published.
}

// run waits for the FSM to report corruption, and then for this node's turn to restart.
func (r *repairer) run(ctx context.Context) {
	select {
	case <-ctx.Done():
		return
	case <-r.fsm.Corrupted():
	}
	err := r.fsm.Corruption()
	for pause := time.Duration(0); ctx.Err() == nil; Sleep(ctx, pause) {
		if voters := r.raft.voters(); len(voters) == 1 && voters[0] == r.id {
			r.logger.Error("Data is corrupt and there is no other node to repair it from; restore the data directory from a backup", "err", err)
			return
		}
		members := r.status.pollMembers(ctx)
		other := firstRepairingPeer(members, r.id)
		switch {
		case !peers.MayRepair(r.id, members) || other != "" && other < r.id:
			r.announced.Store(false)
			pause = repairRetryInterval
			r.logger.Error("Data is corrupt; this node will restart to repair it once all other nodes are healthy", "err", err)
		case !r.announced.Swap(true) || other != "":
			// Check again after the announcement. Another node may have made the same decision at
			// the same time, and restarting both would lose the quorum.
			pause = repairAnnounceDelay
		default:
			if markErr := snapshots.VerifyAll(r.dir); markErr != nil {
				r.logger.Error("Cannot write the marker that requests a repair at the next start", "err", markErr)
			}
			r.life.fatal(fmt.Errorf("%w; the next start repairs it from the other nodes", err))
			return
		}
	}
}

// firstRepairingPeer returns the lowest ID among the other members that have announced a repair, or
// "" if there is none. An announcement counts even if its value is undecodable.
func firstRepairingPeer(members []peers.Status, self string) (first string) {
	for _, m := range members {
		if m.ID != self && repairAttr.Get(m).Reported() && (first == "" || m.ID < first) {
			first = m.ID
		}
	}
	return first
}
