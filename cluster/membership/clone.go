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

	"github.com/deucaliondb/deucalion/cluster/protocol"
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

// yieldsTo reports whether c must leave its place to another live copy, which is nil if that has
// caught up.
func yieldsTo(c protocol.CloneCandidate, other *protocol.CloneCandidate) bool {
	if other == nil {
		return true
	}
	if c.Index != other.Index {
		return c.Index < other.Index
	}
	return c.Moved && !other.Moved
}

// holds reports whether the responder runs as the node id, and will keep doing so.
func holds(a protocol.CloneAnswer, id string) bool { return a.ID == id && !a.Empty && !a.Yields }

// HasOtherPeers reports whether the node was given peers that have nothing in common with its earlier
// peers and members, as is usual for a second environment.
func (o Origin) HasOtherPeers(peers []string) bool {
	known := slices.AppendSeq(slices.Clone(o.Peers), maps.Values(o.Members))
	isKnown := func(peer string) bool { return slices.Contains(known, peer) }
	return len(o.Peers)+len(peers) > 0 && !slices.ContainsFunc(peers, isKnown)
}
