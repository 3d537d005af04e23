// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import (
	"net/netip"
	"time"
)

// The machines of the nodes, which cluster/membership tells apart.
var (
	// AddressesAttr lists the IP addresses of a node's machine.
	AddressesAttr = newAttribute[[]netip.Addr]("addresses")

	// LoopbackAttr is the node's LoopbackID.
	LoopbackAttr = newAttribute[string]("loopback")
)

// Joins and removals, which cluster/membership carries out.
var (
	// IdentityCall returns the identity of the node at an address, and detects copies of a node.
	IdentityCall = newCall[CloneQuestion, CloneAnswer]("who")

	// ReserveCall asks a node to join a new cluster and no other.
	ReserveCall = newCall[Reservation, struct{}]("reserve")

	// RemovePeerCall makes the leader remove a node.
	RemovePeerCall = newCall[AdminRequest, *Removal]("remove-peer")

	// RemovedCall tells a node that it was removed.
	RemovedCall = newCall[RemovalNotice, struct{}]("removed")
)

// TransferLeaderCall makes the leader hand its role to another node, in cluster/failover. It returns
// the ID of the previous leader.
var TransferLeaderCall = newCall[AdminRequest, string]("transfer-leader")

// AdminRequest is an operator's request that only the leader can carry out.
type AdminRequest struct {
	Target    string `json:"id"` // The node to act on, if any.
	Requester string `json:"by"` // The node that received the request from the operator.

	// Permanent marks a removal that an operator has asked for, unlike one that lets a pod stop. Older
	// releases do not tell the two apart, and never set it.
	Permanent bool `json:"permanent,omitempty"`
	Force     bool `json:"force,omitempty"` // See membership.Manager.ForceRemovePeer.
}

// CloneQuestion is the request of IdentityCall. Gossip sends it empty.
type CloneQuestion struct {
	ID string `json:"id,omitempty"`
	// Candidate is set by a node that has not opened its port yet.
	Candidate *CloneCandidate `json:"candidate,omitempty"`
}

// CloneAnswer is the response of IdentityCall.
type CloneAnswer struct {
	ID       string        `json:"id"`
	Instance string        `json:"instance"`        // Random per process.
	Empty    bool          `json:"empty,omitempty"` // The node belongs to no cluster yet.
	Uptime   time.Duration `json:"uptime,omitempty"`
	// Candidate is set until the responder has caught up.
	Candidate *CloneCandidate `json:"candidate,omitempty"`
	// KnownAt is the last known address of the node in the question, and KnownIndex the last index
	// that it is known to have applied.
	KnownAt    string `json:"known_at,omitempty"`
	KnownIndex uint64 `json:"known_index,omitempty"`
	// Yields reports that the responder is another copy of the node in the question, and exits.
	Yields bool `json:"yields,omitempty"`
}

// CloneCandidate describes a copy of a node that has not caught up since its start.
type CloneCandidate struct {
	Index uint64 `json:"index"` // The last index in its log.
	Moved bool   `json:"moved,omitempty"`
}

// Reservation asks a node to join a new cluster and no other.
type Reservation struct {
	For    string   `json:"for"` // The node that bootstraps the cluster.
	Expect int      `json:"expect"`
	Group  []string `json:"group"`
	// Form is set in the second phase, when all nodes of Group have granted the reservation.
	Form bool `json:"form,omitempty"`
}

// Removal is the result of removing a node from the cluster.
type Removal struct {
	// Index is the log index of the configuration change, or 0 if the leader's response was lost.
	Index uint64 `json:"index"`
	// Voters lists the remaining voters.
	Voters []string `json:"voters"`
	// Running is true if the node was up and acknowledged its removal. Its process keeps running
	// outside the cluster.
	Running bool `json:"running"`
	// Released lists the flags and configuration sections whose value in effect only this node had.
	// The other voters' own values count from now on.
	Released []string `json:"released,omitempty"`
}

// RemovalNotice tells a node that it was removed.
type RemovalNotice struct {
	Removal
	Permanent bool `json:"permanent,omitempty"`
}
