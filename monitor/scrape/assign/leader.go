// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package assign

import (
	"maps"
	"slices"
	"time"
)

const (
	// maxProgressAge is how long the cluster may make no progress before it counts as stalled. It is
	// less than scrape.commitStallDelay, so that a shared stall is known before any node reports it.
	maxProgressAge = 3 * time.Second
	// recoveryTime is how long the nodes get to recover from a stall or an election.
	recoveryTime = 5 * time.Second
	// rejoinBackoff is how long a node must be fit before it returns for the second time within
	// removalMemory.
	rejoinBackoff = 30 * time.Second
	removalMemory = 2 * time.Minute
)

// LeaderState is what a leader remembers from one StepLeader to the next, during one term.
type LeaderState struct {
	termStart time.Time
	policy    policy
	ramp      ramp
}

// NewLeaderState returns the state of a leader whose term starts at the given time.
func NewLeaderState(now time.Time) LeaderState { return LeaderState{termStart: now} }

// StepLeader returns the next state of a leader, and the set that it must commit, or nil if the
// committed set stays. The leader calls it whenever a report changes, and at least once per second.
func StepLeader(s LeaderState, v LeaderView) (LeaderState, *Set) {
	if v.Progress.Before(s.termStart) {
		v.Progress = s.termStart // A term starts with a commit.
	}
	next := Set{Version: v.Committed.Version + 1}
	s.policy, next.Nodes = s.policy.next(v)
	s.ramp, next.Shares = s.ramp.next(v, next.Nodes)
	if slices.Equal(next.Nodes, v.Committed.Nodes) && maps.Equal(next.Shares, v.Committed.Shares) {
		return s, nil
	}
	return s, &next
}

// policy decides which nodes share the targets. The zero value is ready to use.
type policy struct {
	decidedAt time.Time // The time of the previous decision.
	stalled   bool      // As of the previous decision.
	lastStall time.Time
	removed   map[string]removal
}

// removal describes a node that has recently been removed.
type removal struct {
	lastUnfit time.Time
	backoff   time.Duration // How long it must be fit before it returns.
}

// next returns the sorted members that follow the committed ones. Nodes that are down, isolated or
// have withdrawn are removed at once. Other unfit nodes are removed only while the rest of the
// cluster works well, because they may share its trouble, and moving targets adds load.
func (p policy) next(v LeaderView) (policy, []string) {
	stalled := v.Now.Sub(v.Progress) >= maxProgressAge
	unobserved := v.Now.Sub(p.decidedAt) >= maxProgressAge // A new term, or a pause of this process.
	if v.CommitsWait || stalled || p.stalled || unobserved {
		p.lastStall = v.Now
	}
	p.decidedAt = v.Now
	p.stalled = stalled
	if stalled {
		// A change would commit after the stall, when its reasons no longer hold.
		return p, v.Committed.Nodes
	}

	isRecovering := v.Now.Sub(p.lastStall) < recoveryTime
	keepUnfit := isRecovering || !slices.ContainsFunc(v.Live, v.isFit)
	var members []string
	for _, r := range v.Live {
		isFit := v.isFit(r)
		hasOwnFault := r.hasWithdrawn() || v.isOnlyOneIsolated(r)
		isExcused := keepUnfit && !hasOwnFault
		hasWaited := v.Now.Sub(p.removed[r.ID].lastUnfit) >= p.removed[r.ID].backoff
		stays := v.Committed.Has(r.ID) && (isFit || isExcused)
		joins := isFit && hasWaited
		if stays || joins {
			members = append(members, r.ID)
		}
	}
	p.removed = p.removalsAfter(v, members)
	return p, members
}

// isFit reports whether a node scrapes and commits. The leader cannot replicate to a node whose
// reports it only gets through a third one.
func (v LeaderView) isFit(r Report) bool {
	isOnlyLate := r.Overloaded && !r.Relayed
	linkDown := v.Leader == v.Self && r.Stale && !isOnlyLate
	return r.Offers && !r.CannotCommit && !linkDown && !v.isOnlyOneIsolated(r)
}

// isOnlyOneIsolated reports whether a node hears from no majority although this one has had no such
// trouble, as when the node cannot open connections.
func (v LeaderView) isOnlyOneIsolated(r Report) bool {
	return r.Isolated && v.Now.Sub(v.LastIsolated) >= recoveryTime
}

// removalsAfter returns the recent removals once members have replaced the committed ones.
func (p policy) removalsAfter(v LeaderView, members []string) map[string]removal {
	removed := map[string]removal{}
	for node, previous := range p.removed {
		r, isLive := v.report(node)
		isStillUnfit := isLive && !v.isFit(r) && !slices.Contains(members, node)
		if isStillUnfit {
			previous.lastUnfit = v.Now
		}
		if v.Now.Sub(previous.lastUnfit) < removalMemory {
			removed[node] = previous
		}
	}
	for _, node := range v.Committed.Nodes {
		if slices.Contains(members, node) {
			continue
		}
		_, again := removed[node]
		r, isLive := v.report(node)
		var backoff time.Duration
		switch {
		case again:
			backoff = rejoinBackoff
		case isLive && !r.hasWithdrawn():
			backoff = recoveryTime // A node that struggles to catch up is fit for moments at a time.
		}
		removed[node] = removal{lastUnfit: v.Now, backoff: backoff}
	}
	return removed
}
