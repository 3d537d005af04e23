// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"sync"
	"time"
)

const (
	// commitFailureDelay is how long all commits must fail before peers take over.
	commitFailureDelay = 5 * time.Second
	// commitStallDelay is how long commits may wait without any success before peers take over. A
	// commit that cannot reach the leader fails only after a much longer timeout.
	commitStallDelay = 4 * time.Second
	// commitRecoveryDelay is how long commits must succeed before peers stop again.
	commitRecoveryDelay = 30 * time.Second
	// sharedStallSkew is how far apart the nodes may report the start or the end of a stall that
	// affects them all.
	sharedStallSkew = 2 * time.Second
	// maxProgressAge is the age of the cluster's progress signal from which a node assumes that
	// nothing commits. It is less than commitStallDelay, so that peers notice a shared stall first.
	maxProgressAge = 3 * time.Second
	// commitFailureExpiry clears the condition on a node that no longer has any targets.
	commitFailureExpiry = 10 * time.Minute
)

// commitTracker detects that a node is ready but cannot commit its scrapes, as when the path to the
// leader drops large packets. Its peers then stop counting on it. The node itself keeps scraping,
// because a successful commit is the only proof of recovery. Safe for concurrent use.
type commitTracker struct {
	mu           sync.Mutex // Protects the fields below.
	firstFailure time.Time  // The first failure since the last success, or zero.
	lastFailure  time.Time
	tripped      bool
	unready      bool      // Whether the node is not ready.
	pending      int       // The number of commits in flight.
	excused      int       // How many of them were in flight while the node was not ready.
	lastProgress time.Time // When a commit last succeeded, or the first pending one started.
}

// begin records the start of a commit.
func (c *commitTracker) begin(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pending++; c.pending == 1 {
		c.lastProgress = now
	}
}

// record takes the result of a commit.
func (c *commitTracker) record(err error, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	excused := c.excused > 0
	c.excused = max(c.excused-1, 0)
	if c.pending--; err == nil {
		c.lastProgress = now
		c.firstFailure, c.tripped = time.Time{}, c.tripped && now.Sub(c.lastFailure) < commitRecoveryDelay
		return
	}
	if excused {
		return
	}
	if c.firstFailure.IsZero() {
		c.firstFailure = now
	}
	c.lastFailure, c.tripped = now, c.tripped || now.Sub(c.firstFailure) >= commitFailureDelay
}

// setReady records whether the node is ready. If not, it forgets all failures and excuses the
// commits in flight, because they say nothing about the node.
func (c *commitTracker) setReady(ready bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.unready = !ready; c.unready {
		c.firstFailure, c.tripped, c.excused = time.Time{}, false, c.pending
	}
}

// failing reports whether this node cannot commit its scrapes.
func (c *commitTracker) failing(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tripped && now.Sub(c.lastFailure) < commitFailureExpiry
}

// unreliable reports whether this node is not ready, or its commits are failing or stalled.
func (c *commitTracker) unreliable(now time.Time) bool {
	c.mu.Lock()
	unready := c.unready
	c.mu.Unlock()
	return unready || c.failing(now) || c.stalled(now, commitStallDelay)
}

// stalled reports whether commits have waited for d without any success.
func (c *commitTracker) stalled(now time.Time, d time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pending > 0 && now.Sub(c.lastProgress) >= d
}
