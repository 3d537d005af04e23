// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"sync"
	"time"
)

const (
	// pulseInterval is how often a node checks that its timers fire on time.
	pulseInterval = time.Second
	// maxTimerLag is how late a timer may fire on a node that is not overloaded.
	maxTimerLag = 250 * time.Millisecond
	// minPause is the lag from which a process counts as paused. It is less than the default election
	// timeout, after which its targets move.
	minPause = 3 * time.Second
	// settleTime is how long a node needs to learn what has happened while it was paused or cut off.
	settleTime = time.Second
	// maxContestTime is how long a silent node counts as a possible island. Its machine may be off for
	// days, and the longer timeouts would hide targets that have become too slow.
	maxContestTime = 5 * time.Minute
)

// standing describes how far this node can trust its own view of the targets.
type standing struct {
	// A new epoch begins whenever other nodes may have taken over without telling this one. It must
	// then acquire its targets again, and the scrapes that have failed meanwhile prove nothing.
	epoch      uint64
	epochStart time.Time

	role
	lastContested time.Time // When role.contested was last true, within maxContestTime.
	lastIsolated  time.Time // When role.isolated was last true.
	lastLag       time.Time // When the node last lacked CPU time.
	lastPause     time.Time // When the last pause of the process ended.
}

// role is the part that a node has under an assignment.
type role struct {
	isMember bool // Whether it is in the committed set of scraping nodes.
	isIsland bool
	isolated bool // Whether it hears from no majority of the voters.
	// independent is true if it scrapes regardless of its peers, and they regardless of it.
	independent bool
	contested   bool // See mayHaveRivals.
}

// standingTracker keeps the standing of this node. Safe for concurrent use.
type standingTracker struct {
	mu      sync.Mutex // Protects the fields below.
	current standing
	pulse   time.Time // The last call of get.

	contestedSince time.Time
}

// get returns the current standing. It must be called at least once per pulseInterval. Every call
// looks for a pause, because the goroutines resume in any order.
func (t *standingTracker) get() standing {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if !t.pulse.IsZero() && now.Sub(t.pulse) > minPause {
		t.current.lastPause = now
		t.startEpoch()
	}
	t.pulse = now
	return t.current
}

func (t *standingTracker) startEpoch() {
	t.current.epoch++
	t.current.epochStart = time.Now()
}

// watch returns the function to call once per pulseInterval.
func (t *standingTracker) watch() func() {
	last := time.Now()
	return func() {
		t.get()
		t.mu.Lock()
		defer t.mu.Unlock()
		if time.Since(last) > pulseInterval+maxTimerLag {
			t.current.lastLag = time.Now()
		}
		last = time.Now()
	}
}

// setRole records a new assignment. A node that stops has asked for its removal.
func (t *standingTracker) setRole(r role, stopping bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	removed := t.current.isMember && !r.isMember && !r.isIsland && !stopping
	returned := t.current.independent && !r.independent
	if removed || returned {
		t.startEpoch()
	}
	if !t.current.contested {
		t.contestedSince = time.Now()
	}
	if r.contested && time.Since(t.contestedSince) < maxContestTime {
		t.current.lastContested = time.Now()
	}
	if r.isolated {
		t.current.lastIsolated = time.Now()
	}
	t.current.role = r
}
