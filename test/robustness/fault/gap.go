// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fault

import (
	"sync"
	"time"
)

// Gap measures the longest time during which no client had a successful request, which is the
// worst-case wait for a user. Safe for concurrent use.
type Gap struct {
	mu     sync.Mutex // protects the fields below
	last   time.Time
	worst  time.Duration
	halted bool
}

// Gaps holds the gaps of a run: between acknowledged writes, between reads at the default
// consistency level through the load balancer, and between linearizable reads through any target.
type Gaps struct{ Writes, Reads, Linear Gap }

func (g *Gaps) all() []*Gap { return []*Gap{&g.Writes, &g.Reads, &g.Linear} }

// Mark records a successful request.
func (g *Gap) Mark() {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	g.openLocked(now)
	g.last = now
}

func (g *Gap) openLocked(now time.Time) {
	if !g.last.IsZero() && !g.halted {
		g.worst = max(g.worst, now.Sub(g.last))
	}
}

// Take returns the longest gap since the last call, including a gap that is still open, and resets
// the measurement.
func (g *Gap) Take() time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	g.openLocked(now)
	worst := g.worst
	g.worst = 0
	if !g.last.IsZero() {
		g.last = now // The open gap has been counted.
	}
	return worst
}

// Halt suspends the measurement until Resume, so that a pause of the clients does not count as a
// gap.
func (g *Gap) Halt() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.openLocked(time.Now())
	g.halted = true
}

// Resume restarts the measurement after Halt.
func (g *Gap) Resume() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.halted, g.last = false, time.Now()
}
