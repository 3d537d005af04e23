// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package membership

// The code in clone*.go distinguishes a copied data directory from a node that has moved.
//
// Both have the IDs of the original and know its peers. A clone would take the original's place at
// its next restart, and the two would share one vote. So each directory records where its node has
// run, and a node that finds another copy in its place writes a marker that prevents all further
// starts.
//
// A clone that started while its original was down can look exactly like a node that has moved, and
// the original like a retired machine. So the copy that has caught up with the cluster keeps its
// place, and the operator decides whether the other one should replace it.
//
// Before a node takes part in the cluster, it asks the other members for copies of itself. It
// writes the marker, the file "cloned", and exits in these cases:
//
//   - Another copy is running.
//   - Another copy has got further in the Raft log at another address, even if it is down now. This
//     also stops a copy that was taken before its node had stopped.
//   - The node has a new address and entirely new peers, while its cluster still runs at the old
//     addresses.
//
// A copy of a stopped node that starts before its original passes all three checks. It joins the
// cluster, and the original then exits. An older copy can pass too, if the other members have
// restarted since the original stopped, or are unreachable, or if the nodes run with
// --cluster.kubernetes. Only a new cluster key keeps every clone out.

import (
	"maps"
	"slices"
	"time"
)

// Place describes where a node runs.
type Place struct {
	Address string   `json:"address"`
	Peers   []string `json:"peers,omitempty"` // The values of --cluster.peer.
}

// Origin is the place from which a node has last moved or was copied.
type Origin struct {
	Place
	Left    time.Time         `json:"left"`
	Members map[string]string `json:"members,omitempty"` // The addresses of the other members then.
}

// CloneRecord is the place at which a node has last caught up with its cluster.
type CloneRecord struct {
	Place
	Origin *Origin `json:"origin,omitempty"`
	// Refused is set along with the marker. If the marker is gone, an operator has chosen this copy.
	Refused bool `json:"refused,omitempty"`
}

// CloneCandidate describes a copy of a node that has not caught up since its start.
type CloneCandidate struct {
	Index uint64 `json:"index"` // The last index in its log.
	Moved bool   `json:"moved,omitempty"`
}

// YieldsTo reports whether c must leave its place to another live copy, which is nil if that has
// caught up.
func (c CloneCandidate) YieldsTo(other *CloneCandidate) bool {
	if other == nil {
		return true
	}
	if c.Index != other.Index {
		return c.Index < other.Index
	}
	return c.Moved && !other.Moved
}

// CloneQuestion is the request of the identity RPC. Gossip sends it empty.
type CloneQuestion struct {
	ID string `json:"id,omitempty"`
	// Candidate is set by a node that has not opened its port yet.
	Candidate *CloneCandidate `json:"candidate,omitempty"`
}

// CloneAnswer is the response of the identity RPC.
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

// Holds reports whether the responder runs as the node id, and will keep doing so.
func (a CloneAnswer) Holds(id string) bool { return a.ID == id && !a.Empty && !a.Yields }

// HasOtherPeers reports whether the node was given peers that have nothing in common with its earlier
// peers and members, as is usual for a second environment.
func (o Origin) HasOtherPeers(peers []string) bool {
	known := slices.AppendSeq(slices.Clone(o.Peers), maps.Values(o.Members))
	isKnown := func(peer string) bool { return slices.Contains(known, peer) }
	return len(o.Peers)+len(peers) > 0 && !slices.ContainsFunc(peers, isKnown)
}
