// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// LeaderClient sends requests to the current leader. On the receiving side, it checks that this
// node may serve such a request.
type LeaderClient struct {
	id       string // The ID of this node.
	timeouts Timeouts
	raft     *Raft
	fsm      *fsm.FSM
	life     *Lifecycle
	watch    *leaderWatch
	calls    *transport.RPC
	peers    *peers.Table

	lastContact func() time.Time
}

// LeaderConfig is what a LeaderClient needs.
type LeaderConfig struct {
	ID       string
	Timeouts Timeouts
	Raft     *Raft
	FSM      *fsm.FSM
	Life     *Lifecycle
	Network  *Network
	// LastContact returns when this node last knew of a leader that made progress, or the zero time.
	LastContact func() time.Time

	Registerer prometheus.Registerer // May be nil.
}

// NewLeaderClient returns a client that notices no leader change before Start.
func NewLeaderClient(c LeaderConfig) *LeaderClient {
	watch := &leaderWatch{
		raft: c.Raft, life: c.Life, peers: c.Network.Peers(),
		changes: Counter(c.Registerer, "deucalion_cluster_leader_changes_total",
			"Newly elected leaders that this node has seen, except for the first one after its start."),
	}
	watch.renewContext()
	return &LeaderClient{
		id: c.ID, timeouts: c.Timeouts, raft: c.Raft, fsm: c.FSM, life: c.Life, watch: watch,
		calls: c.Network.Calls(), peers: c.Network.Peers(), lastContact: c.LastContact,
	}
}

// Start follows the leader changes until the node stops. Raft must have started.
func (c *LeaderClient) Start() { c.life.Go(c.watch.run) }

// Context returns a context that is canceled at the next leader change, or when this node starts to
// reject requests.
func (c *LeaderClient) Context() context.Context { return c.watch.leaderContext() }

// Elections returns the recent elections.
func (c *LeaderClient) Elections() []protocol.Election { return c.watch.elections.List() }

// Call sends an RPC to the current leader. Once leaderCtx is canceled, it waits at most grace for
// the response, because the former leader may be frozen for longer than the caller can wait.
func (c *LeaderClient) Call(ctx, leaderCtx context.Context, grace time.Duration, call transport.BinaryCall, body []byte) ([]byte, error) {
	return askLeader(ctx, leaderCtx, c, grace, func(ctx context.Context, leader string) ([]byte, error) {
		return call.Do(ctx, c.calls, leader, body)
	})
}

// askLeader is like LeaderClient.Call, for any kind of call.
func askLeader[R any](
	ctx, leaderCtx context.Context, c *LeaderClient, grace time.Duration, ask func(ctx context.Context, leader string) (R, error),
) (response R, _ error) {
	leader, ok := c.raft.Leader()
	if !ok || leader == c.id { // This node may have been elected since the caller checked.
		return response, errors.New("no leader is known")
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(leaderCtx, func() {
		timeutil.Sleep(ctx, grace)
		cancel()
	})()
	return ask(ctx, leader)
}

// CheckLeader returns an error unless this node can serve a request that is meant for the leader.
// Such a request is never forwarded a second time, because it would loop between two nodes that
// each believe the other to be the leader.
func (c *LeaderClient) CheckLeader() error {
	switch {
	case c.life.IsStopped():
		return ErrStopped
	case c.fsm.Err() != nil:
		return ErrFSMFailed
	case !c.raft.IsLeader():
		return ErrNotLeader
	}
	return nil
}
