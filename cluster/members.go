// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"encoding/json"
	"slices"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/internal/attribute"
)

// Member is a live member of the cluster.
type Member struct {
	ID string
	// Told holds the encoded node attributes from the member's latest report, however old. It must
	// not be modified. Read it through Attributes.
	Told map[string]json.RawMessage
	// Stale is true if the member has sent no report within the last second.
	Stale bool

	observer attribute.Observer
}

// Attributes returns the member's node attributes.
func (m Member) Attributes() attribute.Set {
	return attribute.Set{Node: m.ID, Values: m.Told, Stale: m.Stale, Observer: m.observer}
}

// Members returns the members of the Raft configuration that gossip considers alive, sorted by ID
// and including this node. A node polls its own attributes like those of any other member, so that
// it acts on a change at about the same time as its peers.
func (n *Node) Members() []Member {
	ids := n.raft.memberIDs()
	var members []Member
	for _, m := range n.network.liveMembers() {
		if slices.Contains(ids, m.ID) {
			r, fresh := n.peers.Get(m.ID)
			members = append(members, Member{ID: m.ID, Told: r.Told, Stale: !fresh, observer: r.Attributes().Observer})
		}
	}
	return members
}

// MembersChanged returns a channel that is closed the next time that a member joins, leaves or
// changes one of its attributes.
func (n *Node) MembersChanged() <-chan struct{} { return n.peers.Changed() }

// Reports returns the reports that the other members have sent within the last second, by node ID.
func (n *Node) Reports() map[string]peers.Report { return n.peers.Fresh(n.raft.otherMembers()) }
