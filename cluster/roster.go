// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"encoding/json"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/membership"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/replication"
	"github.com/deucaliondb/deucalion/fsm"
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

// Roster is this node's view of the cluster: the Raft configuration, combined with what the member
// table knows about each member. Safe for concurrent use.
type Roster struct {
	id         string
	raft       *raftnode.Raft
	network    *raftnode.Network
	peers      *peers.Table
	progress   *replication.Progress
	membership *membership.Manager
	fsm        *fsm.FSM
}

// ID returns the ID of this node.
func (ro *Roster) ID() string { return ro.id }

// Address returns the advertised address of this node. Other nodes dial it and may list it as a
// peer.
func (ro *Roster) Address() string { return ro.network.Advertised().Current() }

// Leader returns the ID of the leader as this node knows it. The information is at most one
// election timeout old.
func (ro *Roster) Leader() (id string, ok bool) { return ro.raft.Leader() }

// IsLeader reports whether this node believes that it is the leader.
func (ro *Roster) IsLeader() bool { return ro.raft.IsLeader() }

// CurrentTerm returns the latest Raft term that this node has seen.
func (ro *Roster) CurrentTerm() uint64 { return ro.raft.Term() }

// LastLeaderContact returns the last time at which this node knew of a leader that had a quorum and
// committed its entries, or the zero time if it has not since it started. It does not block.
func (ro *Roster) LastLeaderContact() time.Time { return ro.progress.LastSeen() }

// Servers returns the IDs of all members of the Raft configuration.
func (ro *Roster) Servers() (ids []string) { return ro.raft.MemberIDs() }

// Voters returns the IDs of the voting members of the Raft configuration.
func (ro *Roster) Voters() []string { return ro.raft.Voters() }

// HasQuorum reports whether this node belongs to a cluster and a quorum of its voters responds.
func (ro *Roster) HasQuorum() bool { return !ro.quorum().Lost() }

// Machines maps the ID of each member, including unreachable ones, to the machine that it runs on.
// Nodes that advertise the same host or a loopback address share a machine, unless they are known to
// have different loopback interfaces, as behind NAT. many reports whether the cluster spans more
// than one machine or ever did.
func (ro *Roster) Machines() (machines map[string]string, many bool) {
	machines, many = ro.network.Machines()
	return machines, many || ro.fsm.Settings().ManyMachines
}

// SharedAddresses returns the sorted IP addresses that several of the machines have on an interface,
// such as that of Docker's bridge. It does not change while a node is down.
func (ro *Roster) SharedAddresses() []netip.Addr { return ro.membership.SharedAddresses() }

func (ro *Roster) quorum() peers.Quorum { return ro.peers.Quorum(ro.raft.Voters(), ro.id) }

// Members returns the live members of the Raft configuration, sorted by ID and including this node.
// A member whose process has exited disappears at once, and a silent one after the election timeout.
// That needs neither a leader nor a quorum. A node sees its own attributes like those of any other
// member, so that it acts on a change at about the same time as its peers.
func (ro *Roster) Members() []Member {
	ids := ro.raft.MemberIDs()
	members := slices.Grow([]Member(nil), len(ids))
	for _, id := range ids {
		r, relay, live := ro.peers.Live(id)
		if live || id == ro.id {
			a := r.Attributes()
			members = append(members, Member{
				ID: id, Told: r.Told, Stale: a.Stale, Relay: relay, Unreachable: id == ro.id && ro.isUnreachable(), observer: a.Observer,
			})
		}
	}
	slices.SortFunc(members, func(a, b Member) int { return strings.Compare(a.ID, b.ID) })
	return members
}

// isUnreachable reports whether this node hears from other members, and none of them can reach it.
func (ro *Roster) isUnreachable() (hearsAny bool) {
	for _, id := range ro.raft.OtherMembers() {
		r, fresh := ro.peers.Get(id)
		if fresh && !slices.Contains(r.Fitness.CannotReach, ro.id) {
			return false
		}
		hearsAny = hearsAny || fresh
	}
	return hearsAny
}

// Exited reports whether the process of member id is known to have ended. A silent one may still run.
func (ro *Roster) Exited(id string) bool { return id != ro.id && ro.peers.Liveness(id) == peers.Exited }

// CrashedAt returns when this node last saw the process of member id exit without a graceful
// shutdown, or the zero time. Silence and broken connections do not count. MembersChanged signals a
// new result.
func (ro *Roster) CrashedAt(id string) time.Time { return ro.peers.CrashedAt(id) }

// MembersChanged returns a channel that is closed the next time that a member joins, leaves or
// changes one of its attributes, or that the result of Leader changes.
func (ro *Roster) MembersChanged() <-chan struct{} { return ro.peers.Changed() }

// Reports returns the fresh reports of the other members, by node ID. See peers.Table.Get.
func (ro *Roster) Reports() map[string]peers.Report { return ro.peers.Fresh(ro.raft.OtherMembers()) }

// Alive reports whether member id is running, as far as this node knows.
func (ro *Roster) Alive(id string) bool { return ro.network.Alive(id) }
