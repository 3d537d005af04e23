// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package timeutil

import (
	"sync"
	"time"
)

// maxGap is the longest time between two readings of an AwakeClock that counts in full.
const maxGap = time.Second

// AwakeClock is a monotonic clock that stands still while the process does not run, as under SIGSTOP
// or in a suspended virtual machine. A node that measures the silence of its peers with it does not
// blame them for its own pause.
//
// The clock must be read at least once per second, because it takes any longer gap for a pause. The
// zero value is ready to use. Safe for concurrent use.
type AwakeClock struct {
	mu     sync.Mutex
	last   time.Time
	paused time.Duration
}

// Now returns the current time. It is only comparable with other results of the same clock.
func (c *AwakeClock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if !c.last.IsZero() {
		c.paused += max(now.Sub(c.last)-maxGap, 0)
	}
	c.last = now
	return now.Add(-c.paused)
}
