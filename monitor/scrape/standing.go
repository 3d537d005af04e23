// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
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
)

// standing describes how far this node can trust its own view of the targets.
type standing struct {
	// A new epoch begins whenever other nodes may have taken over without telling this one. It must
	// then acquire its targets again, and the scrapes that have failed meanwhile prove nothing.
	epoch      uint64
	epochStart time.Time

	assign.Role
	lastContested time.Time // See assign.State.
	lastLag       time.Time // When the node last lacked CPU time.
	lastPause     time.Time // When the last pause of the process ended.
}

// standingTracker keeps the standing of this node. Safe for concurrent use.
type standingTracker struct {
	mu      sync.Mutex // Protects the fields below.
	current standing
	pulse   time.Time // The last call of get.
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

// setRole records the result of an assign.Step.
func (t *standingTracker) setRole(state *assign.State, newEpoch bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if newEpoch {
		t.startEpoch()
	}
	t.current.Role = state.Role
	t.current.lastContested = state.LastContested
}
