// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"

	"github.com/deucaliondb/deucalion/cluster/raftnode"
)

// Leader returns the ID of the leader as this node knows it. The information is at most one
// election timeout old.
func (n *Node) Leader() (id string, ok bool) { return n.raft.Leader() }

// IsLeader reports whether this node believes that it is the leader. See also ConfirmLeader.
func (n *Node) IsLeader() bool { return n.raft.IsLeader() }

// CurrentTerm returns the latest Raft term that this node has seen.
func (n *Node) CurrentTerm() uint64 { return n.raft.Term() }

// Servers returns the IDs of all members of the Raft configuration.
func (n *Node) Servers() (ids []string) { return n.raft.MemberIDs() }

// Voters returns the IDs of the voting members of the Raft configuration.
func (n *Node) Voters() []string { return n.raft.Voters() }

// Leaderless returns an error that wraps ErrNoLeader if this node has been without a leader for
// longer than an election takes. A request that waited for a leader would then most likely time
// out, and would keep its client from trying another node meanwhile.
func (n *Node) Leaderless() error { return n.leader.Leaderless() }

// LeaderTask is a periodic task that runs only on the leader.
type LeaderTask = raftnode.LeaderTask

// AddLeaderTask registers a leader task. It must be called before Start.
func (n *Node) AddLeaderTask(d LeaderTask) { n.leadership.AddTask(d) }

// RunLeaderTask runs the named leader task ahead of its schedule and waits for it. ctx must be
// canceled when this node loses the leadership, as the context of WhileLeading is. An error is
// discarded, but a regular run follows immediately, and its error is logged and counted.
func (n *Node) RunLeaderTask(ctx context.Context, name string) {
	n.leadership.RunLeaderTask(ctx, name)
}

// BeforeTerm registers fn to run whenever this node becomes the leader, before any leader task and
// any function passed to WhileLeading. It must be called before Start.
func (n *Node) BeforeTerm(fn func()) { n.leadership.BeforeTerm(fn) }

// WhileLeading runs fn once for every term in which this node is the leader, until Shutdown. It
// starts fn when the local state includes every write that earlier leaders acknowledged.
//
// The context is canceled when the leadership is lost, and fn must then return. Writes pass term as
// their fencing term, which keeps them from taking effect under a successor. fn never runs
// concurrently on one node. It can run on two nodes at once only until the former leader notices
// that it was deposed.
func (n *Node) WhileLeading(fn func(ctx context.Context, term uint64)) { n.leadership.WhileLeading(fn) }

// TransferLeadership moves the leadership to the voter id, or to the fittest voter if id is empty.
// It can be called on any node, and returns when this node knows the new leader. It succeeds if id
// is already the leader. A degraded node passes the leadership on again if a fitter voter exists.
// The default timeout is 10 s.
//
// After ErrUnknownNode or ErrRejected, nothing was changed. After ErrTransfer, a transfer was
// attempted and the cluster has a leader, possibly the same one. The other errors are ErrNoLeader,
// ErrStopped and ErrFSMFailed.
func (n *Node) TransferLeadership(ctx context.Context, id string) error {
	return n.failover.TransferLeadership(ctx, id)
}

// HandOver transfers the leadership to another voter, if this node is the leader and there is
// another voter. It takes at most 3 s. A failure is only logged, because the other nodes hold an
// election once this node stops.
func (n *Node) HandOver(ctx context.Context) { n.failover.HandOver(ctx) }
