// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/peers"
)

// Member is a live member of the cluster.
type Member struct {
	ID string
	// Told holds the encoded node attributes from the member's latest report, however old. It must
	// not be modified. Read it through Attributes.
	Told map[string]json.RawMessage
	// Stale is true if this node has no fresh report from the member itself.
	Stale bool
	// Relay is the node through which the report came, or "" if the member responds to this node.
	Relay string
	// Unreachable is only set for this node, if no member that it hears from can connect to it. Those
	// members then do not list it, so it must not count on a share of any work.
	Unreachable bool

	observer attribute.Observer
}

// Attributes returns the member's node attributes.
func (m Member) Attributes() attribute.Set {
	return attribute.Set{Node: m.ID, Values: m.Told, Stale: m.Stale, Observer: m.observer}
}

// Members returns the live members of the Raft configuration, sorted by ID and including this node.
// A member whose process has exited disappears at once, and a silent one after the election timeout.
// That needs neither a leader nor a quorum. A node sees its own attributes like those of any other
// member, so that it acts on a change at about the same time as its peers.
func (n *Node) Members() []Member {
	ids := n.raft.MemberIDs()
	members := slices.Grow([]Member(nil), len(ids))
	for _, id := range ids {
		r, relay, live := n.peers.Live(id)
		if live || id == n.id {
			a := r.Attributes()
			members = append(members, Member{
				ID: id, Told: r.Told, Stale: a.Stale, Relay: relay, Unreachable: id == n.id && n.isUnreachable(), observer: a.Observer,
			})
		}
	}
	slices.SortFunc(members, func(a, b Member) int { return strings.Compare(a.ID, b.ID) })
	return members
}

// isUnreachable reports whether this node hears from other members, and none of them can reach it.
func (n *Node) isUnreachable() (hearsAny bool) {
	for _, id := range n.raft.OtherMembers() {
		r, fresh := n.peers.Get(id)
		if fresh && !slices.Contains(r.Fitness.CannotReach, n.id) {
			return false
		}
		hearsAny = hearsAny || fresh
	}
	return hearsAny
}

// Exited reports whether the process of member id is known to have ended. A silent one may still run.
func (n *Node) Exited(id string) bool { return id != n.id && n.peers.Liveness(id) == peers.Exited }

// CrashedAt returns when this node last saw the process of member id exit without a graceful
// shutdown, or the zero time. Silence and broken connections do not count. MembersChanged signals a
// new result.
func (n *Node) CrashedAt(id string) time.Time { return n.peers.CrashedAt(id) }

// MembersChanged returns a channel that is closed the next time that a member joins, leaves or
// changes one of its attributes, or that the result of Leader changes.
func (n *Node) MembersChanged() <-chan struct{} { return n.peers.Changed() }

// Reports returns the fresh reports of the other members, by node ID. See peers.Table.Get.
func (n *Node) Reports() map[string]peers.Report { return n.peers.Fresh(n.raft.OtherMembers()) }

// lastReports returns the latest report of each other member, however old it is. The report is empty
// if the member has not responded since this node started.
func (n *Node) lastReports() (reports []peers.Report) {
	for _, id := range n.raft.OtherMembers() {
		r, _ := n.peers.Get(id)
		reports = append(reports, r)
	}
	return reports
}

// Alive reports whether member id is running, as far as this node knows.
func (n *Node) Alive(id string) bool { return n.network.Alive(id) }
