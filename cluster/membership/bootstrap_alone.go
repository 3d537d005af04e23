// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package membership

import (
	"context"
	"fmt"
	"time"

	"github.com/deucaliondb/deucalion/cluster/gossip"
)

const (
	// aloneWait is how long a node whose only peer is itself waits for an existing cluster to contact
	// it. If its address has changed, that takes one join interval of gossip plus a dial timeout.
	aloneWait = 15 * time.Second
	// aloneWaitLoopback applies to a loopback address, which does not change and is polled often.
	aloneWaitLoopback = 3 * time.Second
	// aloneCheckInterval limits the rate of DNS and discovery requests.
	aloneCheckInterval = time.Second
)

// mayBootstrapAlone reports whether a node that expects one node, but has peers, may form a
// single-node cluster now. All of its peers must be the node itself.
//
// Such a node may also be a wiped member that the other members list as their peer. It therefore
// waits for them first, and does not bootstrap if there is any sign of another node.
func (b *bootstrapper) mayBootstrapAlone(ctx context.Context) bool {
	if time.Since(b.aloneChecked) < aloneCheckInterval {
		return false
	}
	b.aloneChecked = time.Now()
	self, byLookup := b.network.Gossip().OnlyPeerIsSelf(ctx)
	wait := aloneWait
	if gossip.Host(b.network.Advertised().Current()) == "localhost" {
		wait = aloneWaitLoopback
	}
	reason, may := "", false
	caller := b.network.Calls().ClusterCaller()
	switch {
	case !self || len(b.network.LiveMembers()) > 1:
	case caller != "":
		reason = fmt.Sprintf("waiting to rejoin the existing cluster of node %s, which has contacted this node", caller)
	case b.identity.ClusterID() != "":
		reason = "waiting for the other nodes of the cluster that this node belonged to"
	case byLookup && !b.expectSet:
		// A name that all nodes share also resolves to this node alone while the others are down.
		reason = "--cluster.peer resolves only to this node; start the other nodes, " +
			"or set --cluster.bootstrap-expect=1 explicitly to form a single-node cluster"
	case time.Since(b.running) < wait:
		reason = fmt.Sprintf("this node is its only peer, and forms a single-node cluster unless another node contacts it within %s", wait)
	default:
		may = true
	}
	b.aloneReason.Store(&reason)
	return may
}

// noClusterReason explains why a node without Raft state has no cluster yet.
func (b *bootstrapper) noClusterReason() string {
	reason := b.aloneReason.Load()
	if reason != nil && *reason != "" {
		return *reason
	}
	return gossip.WaitingFor(b.network.LiveMembers(), b.meta())
}
