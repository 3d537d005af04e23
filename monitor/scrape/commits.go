// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"cmp"
	"sync"
	"time"
)

// commitStallDelay is how long a node's commits may wait or fail without any success before the node
// reports that it cannot commit. See also overdue.
const commitStallDelay = 4 * time.Second

// commitTracker detects that a node cannot commit its scrapes. Safe for concurrent use.
type commitTracker struct {
	mu           sync.Mutex // Protects the fields below.
	pending      int        // The number of commits in flight.
	waitingSince time.Time  // When a commit last succeeded, or the first pending one started.
	// unsuccessfulSince is when the first commit since the last success began, or zero.
	unsuccessfulSince time.Time
	firstFailure      time.Time     // The first failure since the last success, or zero.
	failed            bool          // Whether a commit that started long after firstFailure has failed too.
	latency           time.Duration // Of the last successful commit.
}

// begin records the start of a commit.
func (c *commitTracker) begin(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pending == 0 {
		c.waitingSince = now
	}
	c.unsuccessfulSince = cmp.Or(c.unsuccessfulSince, now)
	c.pending++
}

// record takes the result of a commit that began at start.
func (c *commitTracker) record(err error, start, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pending--
	if err == nil {
		c.waitingSince, c.firstFailure, c.failed = now, time.Time{}, false
		c.latency, c.unsuccessfulSince = now.Sub(start), time.Time{}
		return
	}
	c.firstFailure = cmp.Or(c.firstFailure, now)
	c.failed = c.waitingSince.Sub(c.firstFailure) >= commitStallDelay
}

// forgetFailures discards the failures so far.
func (c *commitTracker) forgetFailures() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.firstFailure, c.failed = time.Time{}, false
}

// failing reports whether commits have kept failing for commitStallDelay.
func (c *commitTracker) failing(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	stillWaiting := !c.firstFailure.IsZero() && c.pending > 0 && now.Sub(c.waitingSince) >= commitStallDelay
	return c.failed || stillWaiting
}

// withoutSuccess returns for how long this node has tried to commit in vain.
func (c *commitTracker) withoutSuccess(now time.Time) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return now.Sub(cmp.Or(c.unsuccessfulSince, now))
}

// isSlow reports whether the last commit has taken at least d, or the pending ones have waited as long.
func (c *commitTracker) isSlow(now time.Time, d time.Duration) bool {
	c.mu.Lock()
	latency := c.latency
	c.mu.Unlock()
	return latency >= d || c.stalled(now, d)
}

// stalled reports whether commits have waited for d without any success.
func (c *commitTracker) stalled(now time.Time, d time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pending > 0 && now.Sub(c.waitingSince) >= d
}

// overdue reports whether commits have waited commitStallDelay longer than the last successful one.
// With a fixed limit, a slow cluster would move the targets of whichever node happens to exceed it.
func (c *commitTracker) overdue(now time.Time) bool {
	c.mu.Lock()
	usual := min(c.latency, commitStallDelay)
	c.mu.Unlock()
	return c.stalled(now, usual+commitStallDelay)
}
