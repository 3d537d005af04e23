// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"net/netip"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

// Peers holds the components of a cluster.Node through which a Ruler works with the rulers of other
// nodes. Their methods are documented there.
type Peers struct {
	Roster    Roster
	Reporter  attribute.Publisher
	Health    health.Registry
	RPC       transport.PeerHTTP
	Agreement *rollout.Registry
}

// PeersOf returns the components of n.
func PeersOf(n *cluster.Node) Peers {
	return Peers{Roster: n.Roster, Reporter: n.Reporter, Health: n.Health, RPC: n.RPC, Agreement: n.Settings.Agreement()}
}

// Roster is implemented by *cluster.Roster.
type Roster interface {
	ID() string
	CurrentTerm() uint64
	Voters() []string
	Members() []cluster.Member
	MembersChanged() <-chan struct{}
	Machines() (byNode map[string]string, many bool)
	SharedAddresses() []netip.Addr
}

// otherMembers returns the live members except for this node.
func otherMembers(p Peers) []cluster.Member {
	return slices.DeleteFunc(slices.Clone(p.Roster.Members()), func(m cluster.Member) bool { return m.ID == p.Roster.ID() })
}

// joinPeers publishes this node's rules, Alertmanagers and health, and serves relay requests.
func (r *Ruler) joinPeers(p Peers) {
	for attr, section := range map[attribute.Key[string]]rollout.Section{protocol.RulesHashAttr: rollout.Rules, protocol.AlertRelabelingHashAttr: rollout.AlertRelabeling} {
		attr.PublishOptional(p.Reporter, func() (string, bool) {
			hash := r.agreement.View().Own()[section][rollout.Whole]
			return hash, hash != ""
		})
	}
	protocol.RulerStartedAttr.Publish(p.Reporter, func() time.Time { return r.createdAt })
	protocol.AlertmanagersAttr.Publish(p.Reporter, func() []string {
		t := r.current.Load()
		if t != nil && t.IslandMode {
			return nil // An island sends its own alerts, and would only add the false ones of a broken peer.
		}
		return r.discovery.relayURLs()
	})
	p.Health.AddHealthCheck(health.RulesDiffer, r.checkRules)
	p.Health.AddHealthCheck(health.StoredRules, r.stored.check)
	p.Health.AddHealthCheck(health.CannotNotify, func() health.Result {
		t := r.current.Load()
		if t != nil {
			return t.notifier.relay.health()
		}
		return health.Result{}
	})
	r.publishIslandReports(p)
	p.RPC.HandlePeers(protocol.AlertRelayPath, &relayHandler{term: p.Roster.CurrentTerm, endpoints: r.discovery.endpointsOf})
}
