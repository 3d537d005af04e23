// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"net/netip"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

// Cluster holds the components of a cluster.Node that a Scraper uses. Their methods are documented
// there.
type Cluster struct {
	Roster    Roster
	Reporter  Reporter
	Island    Island
	Health    health.Registry
	RPC       transport.PeerHTTP
	Agreement *rollout.Registry

	Ready        func() error
	ReadIndex    func(context.Context) (uint64, error)
	TrustedTime  func() (now time.Time, clockOff bool)
	WhileLeading func(fn func(ctx context.Context, term uint64))
}

// ClusterOf returns the components of n.
func ClusterOf(n *cluster.Node, island Island) Cluster {
	return Cluster{
		Roster: n.Roster, Reporter: n.Reporter, Island: island, Health: n.Health, RPC: n.RPC, Agreement: n.Settings.Agreement(),
		Ready: n.Ready, ReadIndex: n.Requests.ReadIndex, TrustedTime: n.Clock.TrustedTime, WhileLeading: n.Leadership.WhileLeading,
	}
}

// Roster is implemented by *cluster.Roster.
type Roster interface {
	cluster.LeaderWatcher
	ID() string
	LastLeaderContact() time.Time
	Members() []cluster.Member
	Exited(id string) bool
	Machines() (byNode map[string]string, many bool)
	SharedAddresses() []netip.Addr
}

// Reporter is implemented by *raftnode.Reporter.
type Reporter interface {
	attribute.FieldPublisher
	AttributesChanged()
}

// Island is implemented by *island.ScraperView. The scraper's attributes pass through it, because an
// island withholds them.
type Island interface {
	attribute.Publisher
	IslandRole() (isIsland, covered bool)
	SetLacksTargets(bool)
}
