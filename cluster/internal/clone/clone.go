// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package clone tells a copy of a data directory from a node that has moved.
//
// Both have the IDs of the original and know its peers. A clone would take the original's place at
// its next restart, and the two would share one vote. So each directory records where its node has
// run, and a node that finds its original alive writes a marker that prevents all further starts.
package clone

import (
	"maps"
	"slices"
	"time"
)

// Place describes where a node runs.
type Place struct {
	Address string `json:"address"`
	// Inode is that of the node ID file. A file copy changes it, but a copy of the volume does not.
	Inode uint64   `json:"inode,omitempty"`
	Peers []string `json:"peers,omitempty"` // The values of --cluster.peer.
}

// Origin is the place from which a node has last moved or was copied.
type Origin struct {
	Place
	Left    time.Time         `json:"left"`
	Members map[string]string `json:"members,omitempty"` // The addresses of the other members then.
}

// Record is the place at which a node has last caught up with its cluster.
type Record struct {
	Place
	Origin *Origin `json:"origin,omitempty"`
}

// Question is the request of the identity RPC. Only a starting node fills it in.
type Question struct {
	ID    string `json:"id,omitempty"`
	Inode uint64 `json:"inode,omitempty"` // Set if the files of the node have not been copied.
}

// Answer is the response of the identity RPC. 0.5.0 and earlier send only ID and Instance.
type Answer struct {
	ID       string        `json:"id"`
	Instance string        `json:"instance"`        // Random per process.
	Empty    bool          `json:"empty,omitempty"` // The node belongs to no cluster yet.
	Uptime   time.Duration `json:"uptime,omitempty"`
	// KnownAt is the last known address of the node in the question.
	KnownAt string `json:"known_at,omitempty"`
	// Yields reports that the responder is a clone of the node in the question, and exits.
	Yields bool `json:"yields,omitempty"`
}

// Holds reports whether the responder runs as the node id, and will keep doing so.
func (a Answer) Holds(id string) bool { return a.ID == id && !a.Empty && !a.Yields }

// HasOtherPeers reports whether the node was given peers that have nothing in common with its earlier
// peers and members, as is usual for a second environment.
func (o Origin) HasOtherPeers(peers []string) bool {
	known := slices.AppendSeq(slices.Clone(o.Peers), maps.Values(o.Members))
	isKnown := func(peer string) bool { return slices.Contains(known, peer) }
	return len(o.Peers)+len(peers) > 0 && !slices.ContainsFunc(peers, isKnown)
}

// Encounter describes a running node that has moved, and finds the node from its origin alive.
type Encounter struct {
	Origin
	Joined         bool // Whether this node has caught up since the move.
	CurrentMembers map[string]string
	OtherStarted   time.Time
}

// MustYield reports whether this node must leave its place to the other one. That one could also be a
// retired machine that was switched on again, so a cluster that has moved as a whole never yields.
func (e Encounter) MustYield() bool {
	neverStopped := e.OtherStarted.Before(e.Left)
	movedAlone := len(e.Members) > 0 && maps.Equal(e.Members, e.CurrentMembers)
	return !e.Joined || neverStopped || movedAlone
}
