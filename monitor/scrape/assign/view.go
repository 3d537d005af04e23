// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package assign

import (
	"slices"
	"time"
)

// Set is the set of the nodes that share the targets. They are called its members. The fields are
// those of protocol.ScrapeMembers.
type Set struct {
	Version uint64   // 0 if no set is committed.
	Nodes   []string // Sorted.
	// Shares has the members that do not have all of their targets back yet, in parts of fullShare.
	Shares map[string]int
}

// Has reports whether node is a member.
func (s Set) Has(node string) bool { return slices.Contains(s.Nodes, node) }

// Report is the latest report of a live node. An island withholds all of its attributes.
type Report struct {
	ID string

	// How the report has arrived. See cluster.Member.
	Stale       bool
	Relayed     bool
	Unreachable bool

	Offers    bool // See Participation.
	LocalOnly bool // See Participation.
	Set       Set  // The committed set that the node has applied.

	// HasState is whether the report has the fields below. See protocol.ScrapeState.
	HasState     bool
	CannotCommit bool
	Backlogged   bool
	Overloaded   bool
	Isolated     bool
	Spreads      bool
}

// hasWithdrawn reports whether the node does not scrape for a reason of its own, such as its
// startup, a shutdown or a full disk.
func (r Report) hasWithdrawn() bool { return r.HasState && !r.CannotCommit && !r.Offers }

// Cluster is the part of a view that both Step and StepLeader need.
type Cluster struct {
	Now    time.Time
	Self   string
	Leader string   // Empty if this node knows of none.
	Live   []Report // Sorted by ID. Includes this node.

	Progress    time.Time // When the cluster was last known to commit.
	CommitsWait bool      // Whether this node's own commits are slow.
}

// report returns the report of a node, if it is live.
func (c Cluster) report(node string) (r Report, isLive bool) {
	i := slices.IndexFunc(c.Live, func(r Report) bool { return r.ID == node })
	if i < 0 {
		return Report{}, false
	}
	return c.Live[i], true
}

func (c Cluster) isLive(node string) bool {
	_, isLive := c.report(node)
	return isLive
}

// LeaderView is the input of StepLeader.
type LeaderView struct {
	Cluster
	Committed    Set
	Series       int64     // The number of series in the cluster.
	LastIsolated time.Time // From the State of this node.
}

// View is the input of Step. It shares its slices and maps with the results, so nobody may modify
// them.
type View struct {
	Cluster
	Voters   []string
	Exited   []string  // The voters whose processes are known to have ended.
	Machines []Machine // See Assignment.
	Missing  KeySets   // See Assignment.
	Declined KeySets   // See Assignment.

	Readiness   Readiness
	Stopping    bool // Whether this node's scraper is handing its targets over in order to stop.
	Spreads     bool // False if this node is configured to leave all targets to the leader.
	Idle        bool // Whether this node scrapes no target.
	CommitsFail bool // Whether this node's commits have kept failing.

	IsIsland bool // Whether this node scrapes all targets as an island.
	Covered  bool // Whether it leaves all targets to a peer that is an island.
	// LacksTargets is whether its peers have discovered or reached targets that this node has not.
	LacksTargets bool
	// LostJob is whether this island reaches no target of a job that was up before.
	LostJob bool
}

// isIsolated reports whether this node hears from no majority of the voters.
func (v View) isIsolated() bool { return 2*len(v.Live) <= len(v.Voters) }

// filter returns a copy of nodes with only those for which keep is true.
func filter(nodes []string, keep func(node string) bool) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(node string) bool { return !keep(node) })
}

// without returns a copy of nodes that lacks the excluded one.
func without(nodes []string, excluded string) []string {
	return filter(nodes, func(node string) bool { return node != excluded })
}
