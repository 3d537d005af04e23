// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// NoIsland is the view of a node for which island mode is disabled.
type NoIsland struct{}

func (NoIsland) IslandRole() (isIsland, covered bool) { return false, false }
func (NoIsland) SetLacksTargets(bool)                 {}

// FakeComponents is a fake that stands in for all components of a node.
type FakeComponents interface {
	Roster
	Reporter
	Island
	health.Registry
	transport.PeerHTTP
	Agreement() *rollout.Registry
	Ready() error
	ReadIndex(context.Context) (uint64, error)
	TrustedTime() (now time.Time, clockOff bool)
	WhileLeading(fn func(ctx context.Context, term uint64))
}

// FakeCluster returns n as the components of a node.
func FakeCluster(n FakeComponents) Cluster {
	return Cluster{
		Roster: n, Reporter: n, Island: n, Health: n, RPC: n, Agreement: n.Agreement(),
		Ready: n.Ready, ReadIndex: n.ReadIndex, TrustedTime: n.TrustedTime, WhileLeading: n.WhileLeading,
	}
}

// FakePeer adds the rest of FakeComponents to a testnode.Peer, except for WhileLeading and ReadIndex,
// which need a log.
type FakePeer struct {
	*testnode.Peer
	NoIsland
	Rollout *rollout.Registry
}

// NewFakePeer returns a node that follows its own configuration.
func NewFakePeer(p *testnode.Peer) *FakePeer {
	return &FakePeer{Peer: p, Rollout: rollout.NewRegistry(p.ID())}
}

func (p *FakePeer) Agreement() *rollout.Registry { return p.Rollout }
func (p *FakePeer) LastLeaderContact() time.Time { return p.LastReachedLeader() }

// Exited returns false, because a cut link proves no exit.
func (*FakePeer) Exited(string) bool { return false }

// AttributesChanged does nothing, because Members always returns the current attributes.
func (*FakePeer) AttributesChanged() {}

func (*FakePeer) TrustedTime() (time.Time, bool)             { return time.Now(), false }
func (*FakePeer) AddStatusField(string, func() any)          {}
func (*FakePeer) AddHealthCheck(health.Reason, health.Check) {}
