// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"sync"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/snapshots"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// Snapshot takes a Raft snapshot now.
func (n *Node) Snapshot(ctx context.Context) error {
	err := n.snapshotter.snapshotWithRetry(ctx)
	n.snapshotter.updateTrailingLogs()
	return err
}

// Crash stops the node as kill -9 would: without a leadership transfer, a snapshot or a gossip
// leave.
func (n *Node) Crash() {
	n.life.rejectRequests()
	n.life.stopGoroutines()
	_ = n.stopRaft(context.Background())
	_ = n.closeResources(0)
	n.stopOnce.Do(func() {})
}

// Offer submits an empty entry directly to Raft and waits for the result.
func (n *Node) Offer(ctx context.Context) error {
	return n.raft.await(ctx, n.raft.get().Apply(entry.EncodeNoop(), 0))
}

// ProposeUnchecked commits an entry without the leader's check that it can be applied.
func (n *Node) ProposeUnchecked(ctx context.Context, data []byte) (fsm.Result, error) {
	t, err := n.proposer.inflight.Admit(ctx, len(data))
	if err != nil {
		return fsm.Result{}, err
	}
	defer t.Release()
	return n.proposer.commit(ctx, data, t)
}

// Candidacy returns what the node tells its peers about its part in elections.
func (n *Node) Candidacy() peers.Candidacy {
	_, c := n.elector.report(n.raft.term())
	return c
}

// ClusterID returns the ID of the node's cluster.
func (n *Node) ClusterID() string { return n.identity.clusterID() }

// HoldTransfer makes the node behave as if a leadership transfer were in progress.
func (n *Node) HoldTransfer(on bool) { n.raft.transferring.Store(on) }

// HoldSnapshots blocks the node's snapshots until release is called.
func (n *Node) HoldSnapshots() (release func()) {
	_ = n.snapshotter.turn.Acquire(context.Background(), 1)
	return sync.OnceFunc(func() { n.snapshotter.turn.Release(1) })
}

// ListenAddress returns the address that the node listens on, which may not be the advertised one.
func (n *Node) ListenAddress() string { return n.network.listener.Addr().String() }

// CatchUp returns the progress of the node's snapshot catch-up, or nil if none is running.
func (n *Node) CatchUp() *snapshots.Progress { return n.fetcher.Progress() }

// LeadingTerm returns the current term and whether the node is its leader.
func (n *Node) LeadingTerm() (term uint64, ok bool) { return n.raft.leadingTerm() }

// Reserve sends the node a bootstrap reservation on behalf of node from.
func (n *Node) Reserve(from string, group []string, form bool) error {
	_, err := n.bootstrapper.handleReserve(context.Background(), reservation{For: from, Expect: len(group), Group: group, Form: form})
	return err
}

// DiskSpare reports whether the node sees enough free disk space on a majority of the nodes.
func (n *Node) DiskSpare() bool { return n.disk.QuorumHasSpace() }

// CaughtUp reports whether node id would pass a promotion check now.
func (n *Node) CaughtUp(ctx context.Context, id string) bool {
	m := &membership{raft: n.raft, peers: n.peers, passedChecks: map[string]int{id: promotionChecks}}
	return m.readyToPromote(ctx, id)
}

// ConfiguredAddress returns the address that the node would use for node id without gossip.
func (n *Node) ConfiguredAddress(id string) string {
	return (&network{id: "nobody", raft: n.raft}).address(id)
}

// Campaign makes the node start an election now.
func (n *Node) Campaign() bool { return n.raft.transport.Campaign(n.life.ctx) }

// SetLoopback makes the node appear to have the loopback interface with the given ID.
func (c *Config) SetLoopback(id string) { c.loopback = id }
