// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"sync"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// fakeCluster connects rulers in memory. All nodes are voters.
type fakeCluster struct {
	mu        sync.Mutex // Protects term and changed.
	nodes     []*fakePeer
	network   *testnode.Network
	term      uint64
	agreement *testnode.Agreement
	changed   chan struct{}
}

// fakePeer implements Peers and Cluster for one node. It never starts a term by itself.
type fakePeer struct {
	*testnode.Peer
	cluster *fakeCluster
}

func newFakeCluster(ids ...string) *fakeCluster {
	c := &fakeCluster{term: 1, agreement: testnode.NewAgreement(ids...), changed: make(chan struct{})}
	c.network = testnode.NewNetwork(ids...)
	for _, peer := range c.network.Peers {
		c.nodes = append(c.nodes, &fakePeer{Peer: peer, cluster: c})
	}
	return c
}

// update runs change and then wakes the callers of MembersChanged.
func (c *fakeCluster) update(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
	close(c.changed)
	c.changed = make(chan struct{})
}

func (*fakePeer) WhileRuling(func(context.Context, TermOptions)) {}
func (*fakePeer) ConfirmLeader(context.Context) error            { return nil }
func (*fakePeer) MergePending() bool                             { return false }
func (*fakePeer) MayHaveLeader() bool                            { return true }
func (*fakePeer) AddHealthCheck(health.Reason, health.Check)     {}

func (p *fakePeer) PublishAttribute(name string, value func() any) {
	p.cluster.update(func() { p.Peer.PublishAttribute(name, value) })
}

func (p *fakePeer) Agreement() *rollout.Registry { return p.cluster.agreement.Registry(p.ID()) }

func (p *fakePeer) setRulesHash(hash string) {
	p.Agreement().Set(rollout.Rules, rollout.Hashes{rollout.Whole: hash})
	p.cluster.agreement.Sync(nil)
}

func (p *fakePeer) CurrentTerm() uint64 {
	p.cluster.mu.Lock()
	defer p.cluster.mu.Unlock()
	return p.cluster.term
}

func (p *fakePeer) MembersChanged() <-chan struct{} {
	p.cluster.mu.Lock()
	defer p.cluster.mu.Unlock()
	return p.cluster.changed
}

// Machines puts n1 on one machine, and its peers on another.
func (*fakePeer) Machines() (map[string]string, bool) {
	return map[string]string{"n1": "a", "n2": "b", "n3": "b"}, true
}

func (p *fakePeer) Voters() (ids []string) {
	for _, n := range p.cluster.nodes {
		ids = append(ids, n.ID())
	}
	return ids
}

func (p *fakePeer) components() Peers {
	return Peers{Roster: p, Reporter: p, Health: p, RPC: p, Agreement: p.Agreement()}
}

// LonePeers returns the components of a node that has no peers, and follows its own rules.
func LonePeers() Peers {
	n := testnode.Lone("")
	return Peers{Roster: n, Reporter: n, Health: n, RPC: n, Agreement: rollout.NewRegistry(n.ID())}
}
