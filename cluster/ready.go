// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/raftnode"
)

// ErrLagging means that a node is not ready only because it applies the log too slowly. It is in
// contact with a leader that commits, so it can still forward writes.
var ErrLagging = errors.New("catching up")

// ErrDraining is the kind of ErrStopped that Ready returns during a graceful shutdown. Unlike a
// removed node, the node is still a member, and can commit and read.
var ErrDraining = fmt.Errorf("%w", ErrStopped)

// crashGrace is how long a node stays ready after a crash has cost it the quorum. A load balancer
// moves the waiting reads of an unready node to the other nodes, so it must first have noticed the
// crash. The checks of the shipped HAProxy are at most this far apart.
const crashGrace = time.Second

// Ready returns nil if this node may serve requests. That requires all of the following:
//
//   - It has caught up at least once with a commit index that the leader had after this node
//     started.
//   - The cluster has a log format level at which it serves.
//   - A quorum of the voters responds, or a voter has crashed within crashGrace.
//   - Its Staleness is at most Config.MaxStaleness.
//   - Its FSM is running, and its clock is correct.
//   - It has enough free disk space, or no quorum of the other voters has.
//   - It is not shutting down and has not been removed from the cluster.
//
// Otherwise the error wraps ErrNotReady and names the unmet condition. If that condition is disk
// space, the clock or lag, it also wraps ErrDiskFull, ErrClockOff or ErrLagging. Ready does not block.
func (n *Node) Ready() error {
	if err := n.checkReady(); err != nil {
		return fmt.Errorf("%w: %w", ErrNotReady, err)
	}
	return nil
}

// HasCaughtUp reports whether this node has completed its startup: it has caught up with a leader at
// least once, at a log format level that serves, and has compared its clock with the other nodes'.
func (n *Node) HasCaughtUp() bool {
	return raftnode.HasCaughtUp(n.freshness, n.Clock) && n.fsm.Settings().CanServe()
}

// Stopping reports whether this node is shutting down or was removed from the cluster.
func (n *Node) Stopping() bool { return n.Life.IsDraining() || n.Life.Removal() != nil }

// Removed returns an error that says what to do if this node was removed from the cluster, or nil.
func (n *Node) Removed() error { return n.Life.Removal() }

// Recovering returns an error that wraps ErrNotReady while this node cannot vote because it has lost
// its Raft state. It may serve requests by then, but stopping another voter could cost the quorum.
func (n *Node) Recovering() error {
	reason := n.recovery.Reason()
	if reason != "" {
		return fmt.Errorf("%w: this node cannot vote yet, because %s", ErrNotReady, reason)
	}
	return nil
}

func (n *Node) checkReady() error {
	removed := n.Life.Removal()
	if removed != nil {
		return removed
	}
	switch {
	case n.Life.IsDraining():
		return ErrDraining
	case n.fsm.Err() != nil:
		return fmt.Errorf("%w: %w", ErrFSMFailed, n.fsm.Err())
	}
	staleness, caughtUp := n.freshness.Age()
	if !caughtUp {
		return errors.New(n.Membership.WaitingFor())
	}
	if err := n.Membership.CheckLevel(); err != nil {
		return err
	}
	// Until then, a change of the membership would make this node look like a wiped voter.
	m := n.recovery.Get()
	if m != nil && m.Forming != nil {
		return errors.New("the cluster is still being formed")
	}
	// Check the disk before the staleness, because a full disk also makes the node fall behind.
	// If no quorum has space, no other node is better, and clients must still query and delete.
	if err := n.Disk.Err(); err != nil && n.Disk.QuorumHasSpace() {
		return err
	}
	if err := n.Clock.Err(); err != nil {
		return err
	}
	if !n.Clock.Ready() {
		return errors.New("the clock has not been compared with the clocks of the other nodes yet")
	}
	q := n.Roster.quorum()
	if q.Lost() && !n.voterJustCrashed() {
		return errors.New(n.network.Explain(q.Warning()))
	}
	if staleness > n.cfg.MaxStaleness {
		err := fmt.Errorf("no confirmation from a leader for %s: %s", staleness.Round(time.Millisecond), n.network.Explain(n.progress.Cause()))
		if n.progress.Advancing() && n.Failover.LeaderPathErr() == nil {
			return fmt.Errorf("%w (%w)", err, ErrLagging)
		}
		return err
	}
	return n.Failover.LeaderPathErr()
}

func (n *Node) voterJustCrashed() bool {
	return slices.ContainsFunc(n.raft.Voters(), func(id string) bool {
		return time.Since(n.peers.CrashedAt(id)) < crashGrace
	})
}
