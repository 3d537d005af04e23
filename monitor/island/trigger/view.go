// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package trigger

import (
	"slices"
	"time"
)

// View is what a node knows at one moment. The functions of this package do not modify it.
type View struct {
	Node
	ID              string
	Leader          string // Empty if the node knows of none.
	Voters          []string
	Members         []Member // The live members, including this node.
	HasQuorum       bool     // Whether a majority of the voters responds to this node.
	ElectionTimeout time.Duration
}

// Node is the part of a View that describes the node itself.
type Node struct {
	Now          time.Time
	After        time.Duration // Time without progress before island mode starts. 0 disables it.
	LastContact  time.Time     // When the node last knew of a leader that commits.
	DiskShortage bool          // Whether the cluster rejects samples for lack of disk space.
	Ready        bool
	Halted       bool // Whether the node has stopped, or its state machine has failed.
	CannotScrape bool // Whether it must give up its targets, or lacks some that its peers have.
	Island       Episode
}

// Episode describes a node's current period of island mode. It is zero outside island mode.
type Episode struct {
	Since       time.Time
	LowDisks    bool // The previous result of Node.OnlyLacksSpace.
	LacksCopies bool // Whether the scrapes of a live peer fail to arrive.
}

// Active reports whether the node is in island mode.
func (e Episode) Active() bool { return !e.Since.IsZero() }

// Member is a live member, with the last report that this node has of it.
type Member struct {
	ID          string
	Stale       bool      // Whether the report is old, or has come through a third node.
	IslandSince time.Time // Zero outside island mode.
	Covers      bool      // See Node.Covers.
}

func (m Member) isIsland() bool { return !m.IslandSince.IsZero() }

// peers returns the other members whose reports are fresh.
func (v View) peers() []Member {
	return slices.DeleteFunc(slices.Clone(v.Members), func(m Member) bool { return m.ID == v.ID || m.Stale })
}

// isMajorityAlive reports whether a majority of the voters is running. Unlike HasQuorum, it counts
// the nodes that only a peer hears, because starved nodes barely hear each other.
func (v View) isMajorityAlive() bool {
	alive := 0
	for _, m := range v.Members {
		if slices.Contains(v.Voters, m.ID) {
			alive++
		}
	}
	return alive > len(v.Voters)/2
}
