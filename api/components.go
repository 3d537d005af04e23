// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/api/admin"
	"github.com/deucaliondb/deucalion/api/fanout"
	"github.com/deucaliondb/deucalion/api/readgate"
	"github.com/deucaliondb/deucalion/api/remotewrite"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/requirement"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

// Cluster holds the components of a cluster.Node that the API uses. Their methods are documented
// there.
type Cluster struct {
	Node       Readiness
	Roster     Roster
	Requests   Requests
	Reporter   Reporter
	Membership admin.Membership
	RPC        transport.PeerHTTP
	Agreement  *rollout.Registry

	Requirements       func() requirement.Verdict
	Newest             func() (sure, never time.Time)
	TransferLeadership func(ctx context.Context, id string) error
	HeldUpgrade        func() *raftnode.HeldUpgrade
	ConfirmUpgrade     func(ctx context.Context) (protocol.UpgradeConfirmation, error)
}

// ClusterOf returns the components of n. requirements is the Check of its requirement.Guard.
func ClusterOf(n *cluster.Node, requirements func() requirement.Verdict) Cluster {
	return Cluster{
		Node: n, Roster: n.Roster, Requests: n.Requests, Reporter: n.Reporter, Membership: n.Membership, RPC: n.RPC,
		Agreement: n.Settings.Agreement(), Newest: n.Clock.Newest, TransferLeadership: n.Failover.TransferLeadership,
		HeldUpgrade: n.Levels.Held, ConfirmUpgrade: n.Settings.ConfirmUpgrade, Requirements: requirements,
	}
}

// Readiness is implemented by *cluster.Node.
type Readiness interface {
	readgate.Node
	Removed() error
	Recovering() error
}

// Roster is implemented by *cluster.Roster.
type Roster interface {
	cluster.LeaderWatcher
	readgate.Roster
	fanout.Roster
}

// Requests is implemented by *replication.Path.
type Requests interface {
	remotewrite.Proposer
	readgate.Requests
	admin.Requests
}

// Reporter is implemented by *raftnode.Reporter.
type Reporter interface {
	attribute.FieldPublisher
	PollMembers(ctx context.Context) []peers.Status
}
