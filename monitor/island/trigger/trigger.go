// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package trigger decides when a node enters and leaves island mode, and what island mode means for
// its rules and its targets. It has no clock, lock or goroutine. Package island observes the
// cluster, calls Step, and acts on the decision.
//
// The scenarios are in test/decisions/testdata, because they involve several nodes.
package trigger

import (
	"cmp"
	"slices"
	"time"
)

const (
	// CheckInterval is the time between two steps while the cluster makes no progress.
	CheckInterval = 500 * time.Millisecond
	// MinAfter is the smallest valid value of Node.After, other than 0.
	MinAfter = 5 * time.Second
	// ElectionTimeouts is the shortest wait while a majority responds, in election timeouts. It
	// leaves time to replace a leader that cannot commit, and for one failed election.
	ElectionTimeouts = 3
	// restartGracePeriod replaces Node.After on a node that restarts with a local store.
	restartGracePeriod = 3 * time.Second
)

// State is what a node remembers from one step to the next.
type State struct {
	period    Period
	contact   time.Time // The last contact with a leader that commits, or the start of this node.
	committed bool      // Whether there has been progress since the start of this node.

	// Progress resets the fields below.
	resumes   bool          // Whether the node has started with a local store.
	waited    time.Duration // Time without progress.
	stalled   bool          // Whether the wait has expired.
	lowDisks  bool          // Whether a disk shortage has started island mode.
	covered   bool          // Whether a peer has covered for this node at any time.
	uncovered time.Duration // Time for which no peer has covered for this stalled node.
}

// NewState returns the state of a node that starts at the given time, in the given period. hasStore
// is set if the node was stopped before it could merge the samples of island mode.
func NewState(start time.Time, period Period, hasStore bool) State {
	return State{period: period, contact: start, resumes: hasStore}
}

// Action is what a node must do after a step.
type Action int

const (
	// StayOut means that the node is no island, and does not become one.
	StayOut Action = iota
	// Enter starts island mode.
	Enter
	// Stay continues island mode.
	Stay
	// Yield ends island mode although this node sees no progress, because a peer covers for it or
	// because it has stopped working.
	Yield
	// Return ends island mode, because the cluster commits again.
	Return
)

// Decision is the result of a step.
type Decision struct {
	Action Action
	Period Period
}

// Step decides whether the node is an island. It must be called once per State.Interval.
func Step(s State, v View) (State, Decision) {
	s = s.countWait(v)

	// A node that is not ready may have outdated samples, so it alerts only if no other node does.
	lacksSpace := v.After > 0 && v.DiskShortage && (v.Ready || s.lowDisks)
	s.lowDisks = s.lowDisks || lacksSpace
	s.stalled = s.stalled || lacksSpace || s.hasWaitedEnough(v)
	s.period = s.period.next(s, v.After)

	var needed bool
	switch {
	case lacksSpace: // The nodes report a shortage themselves, so there is nothing to wait for.
		needed = true
	case !s.stalled:
	case v.isCovered():
		s.covered = true
		s.uncovered = 0
	default:
		s.uncovered += CheckInterval
		needed = v.Island.Active() || s.uncovered > v.turnDelay()
	}
	return s, Decision{Action: s.action(v, needed), Period: s.period}
}

// Interval returns the time until the next step. A node skips every second step while the cluster
// makes progress.
func (s State) Interval() time.Duration {
	if s.waited == 0 {
		return 2 * CheckInterval
	}
	return CheckInterval
}

// countWait updates the time without progress. It counts steps instead of subtracting times, so
// that a pause of this process does not count as a wait for the others.
func (s State) countWait(v View) State {
	hasContact := v.LastContact.After(s.contact)
	if hasContact && !v.DiskShortage { // A leader that rejects samples makes no progress.
		return State{period: s.period, contact: v.LastContact, committed: true}
	}
	if s.waited == 0 { // A step was skipped.
		unobserved := max(v.Now.Sub(s.contact)-CheckInterval, 0)
		s.waited = min(unobserved.Truncate(CheckInterval), 2*CheckInterval)
	}
	s.waited += CheckInterval
	if hasContact {
		s.contact = v.LastContact
	}
	return s
}

func (s State) hasWaitedEnough(v View) bool {
	wait := v.After
	if s.resumes {
		wait = min(wait, restartGracePeriod)
	}
	electionTime := max(v.After, ElectionTimeouts*v.ElectionTimeout)
	mayBeElecting := v.HasQuorum && s.waited < electionTime
	return v.After > 0 && s.waited >= wait && !mayBeElecting
}

func (s State) action(v View, needed bool) Action {
	isWorkingMember := len(v.Voters) > 0 && !v.Halted
	wanted := needed && isWorkingMember
	switch {
	case wanted && v.Island.Active():
		return Stay
	case wanted:
		return Enter
	case !v.Island.Active():
		return StayOut
	case s.stalled:
		return Yield
	}
	return Return
}

// isCovered reports whether a peer scrapes and alerts for this node. Without a majority, every
// survivor is an island. A majority that is alive may be overloaded, so it has only one.
func (v View) isCovered() bool {
	mayBeOverloaded := v.isMajorityAlive()
	return slices.ContainsFunc(v.peers(), func(peer Member) bool {
		isInWorkingCluster := !peer.isIsland()
		return peer.Covers && (isInWorkingCluster || mayBeOverloaded && v.yieldsTo(peer))
	})
}

// yieldsTo reports whether this node leaves the work to an island that covers. Of two such islands,
// the older one continues, because it has more data.
func (v View) yieldsTo(island Member) bool {
	competes := v.Island.Active() && v.Covers()
	isOlder := cmp.Or(island.IslandSince.Compare(v.Island.Since), cmp.Compare(island.ID, v.ID)) < 0
	return !competes || isOlder
}

// turnDelay returns how long this node waits for a peer to cover for it. The nodes of a majority
// take turns, so that each hears of an earlier island before it starts the same work. The leader
// goes last, because it needs its CPU to restore progress.
func (v View) turnDelay() time.Duration {
	if !v.isMajorityAlive() {
		return 0
	}
	var delay time.Duration
	for _, peer := range v.peers() {
		isEarlierFollower := peer.ID != v.Leader && peer.ID < v.ID
		if v.ID == v.Leader || isEarlierFollower {
			delay += v.ElectionTimeout / 2
		}
	}
	return delay
}
