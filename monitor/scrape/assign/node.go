// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package assign

import (
	"cmp"
	"slices"
	"time"
)

const (
	// maxContestTime is how long a silent node counts as a possible island. Its machine may be off
	// for days, and the longer timeouts would hide targets that have become too slow.
	maxContestTime = 5 * time.Minute
	// machineGrace is how long a machine may have no running node before its targets count as down.
	// It covers a restart.
	machineGrace = time.Minute
)

// State is what a node remembers from one Step to the next.
type State struct {
	Participation
	Role
	Set Set // The set in use. An island keeps the previous one.

	LastIsolated  time.Time // When the node was last isolated, or else when it started.
	LastContested time.Time // When it was last contested, within maxContestTime.
	// LostJob is View.LostJob. It outlasts island mode while the cluster stalls, or the nodes would
	// keep replacing each other.
	LostJob bool

	lacksTargets   bool
	contestedSince time.Time
	downSince      map[string]time.Time // By name, since when a machine has had no running node.
	policy         policy               // Only used while no set is committed.
}

// NewState returns the state of a node that starts at the given time.
func NewState(now time.Time) State { return State{LastIsolated: now} }

// Role is the part that a node has among its peers.
type Role struct {
	IsMember bool // Whether it is in the set of scraping nodes.
	IsIsland bool
	Isolated bool // Whether it hears from no majority of the voters.
	// Independent is true if it scrapes regardless of its peers, and they regardless of it.
	Independent bool
	// Contested is true if another voter may be scraping regardless of this node.
	Contested bool
}

// Decision is what a node must do after a Step, besides publishing its new State.
type Decision struct {
	Assignment Assignment
	// NewEpoch is true if other nodes may have taken over without telling this one, which must then
	// acquire its targets again.
	NewEpoch bool
	// ForgetFailures is true if the failed commits so far must not count against this node.
	ForgetFailures bool
	// LacksTargets is true if this node, as an island, must not cover for its peers.
	LacksTargets bool
}

// Step returns the next state of a node, and what it must do. The node calls it whenever the view
// may have changed, and at least once per second.
func Step(before State, v View) (State, Decision) {
	s := before
	if !v.IsIsland {
		s.followSet(v)
	}
	isMember := !v.IsIsland && s.Set.Has(v.Self)
	s.Participation = before.Participation.next(v.readinessToScrape(), isMember)

	// Failures during an outage say nothing about this node, and an idle node cannot disprove them.
	forgetFailures := s.CutOff || !s.Offers || v.Idle
	mustProveCommits := !isMember && v.CommitsFail && !forgetFailures
	s.setRole(v.Now, Role{
		IsMember:    isMember,
		IsIsland:    v.IsIsland,
		Isolated:    v.isIsolated(),
		Independent: v.IsIsland || v.isIsolated() || mustProveCommits,
		Contested:   v.mayHaveRivals(s.Set, isMember),
	})
	s.judgeCoverage(v)
	s.watchMachines(v)

	// A node that stops has asked for its removal.
	wasRemoved := before.IsMember && !s.IsMember && !s.IsIsland && !v.Stopping
	hasReturned := before.Independent && !s.Independent
	return s, Decision{
		Assignment:     s.assignment(v),
		NewEpoch:       wasRemoved || hasReturned,
		ForgetFailures: forgetFailures,
		LacksTargets:   s.lacksTargets || s.LostJob,
	}
}

// followSet takes the newest committed set that a live node reports. A new cluster has none yet, so
// each node then applies the leader's policy by itself.
func (s *State) followSet(v View) {
	newest := Set{Nodes: s.Set.Nodes}
	for _, r := range v.Live {
		if r.Set.Version > newest.Version {
			newest = r.Set
		}
	}
	if newest.Version == 0 {
		asLeader := LeaderView{Cluster: v.Cluster, Committed: newest, LastIsolated: s.LastIsolated}
		s.policy, newest.Nodes = s.policy.next(asLeader)
	}
	s.Set = newest
}

// mayHaveRivals returns Role.Contested.
func (v View) mayHaveRivals(set Set, isMember bool) bool {
	sharesTargets := isMember && !v.isIsolated()
	return slices.ContainsFunc(v.Voters, func(node string) bool {
		isPartner := sharesTargets && set.Has(node)
		return node != v.Self && !isPartner && !slices.Contains(v.Exited, node)
	})
}

func (s *State) setRole(now time.Time, r Role) {
	if !s.Contested {
		s.contestedSince = now
	}
	if r.Contested && now.Sub(s.contestedSince) < maxContestTime {
		s.LastContested = now
	}
	if r.Isolated {
		s.LastIsolated = now
	}
	s.Role = r
}

// judgeCoverage notes whether this node, as an island, would miss targets that its peers scrape.
func (s *State) judgeCoverage(v View) {
	// Islands do not compare their targets, so the last result from before island mode stands.
	lackedBefore := v.IsIsland && s.lacksTargets
	s.lacksTargets = v.LacksTargets || lackedBefore

	clusterWorks := !v.Covered && v.Readiness == Ready
	switch {
	case v.IsIsland:
		s.LostJob = v.LostJob
	case clusterWorks:
		s.LostJob = false
	}
}

func (s *State) watchMachines(v View) {
	downSince := map[string]time.Time{}
	for _, m := range v.Machines {
		if !slices.ContainsFunc(m.Nodes, v.isLive) {
			downSince[m.Name] = cmp.Or(s.downSince[m.Name], v.Now)
		}
	}
	s.downSince = downSince
}

// IsMachineDown reports whether a machine has had no running node for so long that its local targets
// count as down.
func (s *State) IsMachineDown(name string, now time.Time) bool {
	since, isDown := s.downSince[name]
	return isDown && now.Sub(since) >= machineGrace
}

func (s *State) assignment(v View) Assignment {
	a := Assignment{Self: v.Self, Machines: v.Machines, Missing: v.Missing, Declined: v.Declined}
	if len(v.Declined[v.Self]) > 0 {
		a.Turn = time.Duration(v.Now.UnixNano()).Truncate(TurnPeriod)
	}
	if s.IsIsland {
		s.assignAll(&a, v)
	} else {
		s.assignShare(&a, v)
	}
	return a
}

// assignAll completes the assignment of an island, which needs no quorum to own all targets.
func (s *State) assignAll(a *Assignment, v View) {
	if s.Offers {
		a.Members = []string{v.Self}
		a.Candidates = a.Members
	}
	for _, r := range v.Live {
		// The local targets of the survivors are not down.
		if r.ID != v.Self || s.LocalOnly {
			a.LocalOnly = append(a.LocalOnly, r.ID)
		}
	}
}

// assignShare completes the assignment of a node that shares the targets with the members.
func (s *State) assignShare(a *Assignment, v View) {
	// A node that offers to scrape takes its share even if it is not a member, because its commits
	// prove that it has recovered. A member that withdraws keeps its share while there is a leader
	// that has yet to remove it, so that no scrape is missed.
	awaitsRemoval := s.IsMember && s.WasReady && v.Leader != ""
	takesShare := !v.Covered && (s.Offers || awaitsRemoval)
	own, isListed := v.report(v.Self)
	peersCountOnIt := isListed && (s.IsMember || !own.Unreachable)

	a.Shares = s.Set.Shares
	a.Members = without(s.Set.Nodes, v.Self)
	if takesShare && peersCountOnIt {
		a.Members = append(a.Members, v.Self)
	}
	slices.Sort(a.Members)
	for _, r := range v.Live {
		scrapesLocal := r.LocalOnly || !r.hasWithdrawn()
		if scrapesLocal && !r.Unreachable && !a.isMember(r.ID) {
			a.LocalOnly = append(a.LocalOnly, r.ID)
		}
	}

	switch {
	case s.Isolated && takesShare:
		// No set can be committed. The scrapes wait in the queue, and go into the coming island.
		a.Candidates = []string{v.Self}
	case v.anyNodeSpreads():
		a.Candidates = a.Members
	case v.Leader != "":
		a.Candidates = []string{v.Leader} // The other members scrape what the leader cannot.
	}
}

// anyNodeSpreads reports whether this node, or one with a fresh report, is configured to spread the
// targets across all members.
func (v View) anyNodeSpreads() bool {
	spreads := func(r Report) bool { return r.Spreads && !r.Stale }
	return v.Spreads || slices.ContainsFunc(v.Live, spreads)
}
