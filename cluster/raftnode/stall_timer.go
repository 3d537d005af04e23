// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// retryGap is how soon after a failure new work counts as a retry.
const retryGap = time.Second

// StallTimer measures how long work has been pending without any of it succeeding. Slow work is no
// stall as long as some of it completes, and neither is a pause of this process. The zero value is
// ready to use. Safe for concurrent use.
type StallTimer struct {
	clock timeutil.AwakeClock

	mu       sync.Mutex // Protects the fields below.
	pending  int
	since    time.Time
	failedAt time.Time
}

// Begin records the start of work. A retry continues the stall that its predecessor timed out on.
func (s *StallTimer) Begin() {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.clock.Now()
	if s.pending == 0 && now.Sub(s.failedAt) >= retryGap {
		s.since = now
	}
	s.pending++
}

// End records the outcome of work.
func (s *StallTimer) End(succeeded bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending--
	now := s.clock.Now()
	if succeeded {
		s.since, s.failedAt = now, time.Time{}
	} else {
		s.failedAt = now
	}
}

// Advance records progress of the pending work.
func (s *StallTimer) Advance() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.since = s.clock.Now()
}

// Stall returns the length of the current stall. It must be called at least once per second while
// the result matters; see timeutil.AwakeClock.
func (s *StallTimer) Stall() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.clock.Now()
	if s.pending > 0 {
		return now.Sub(s.since)
	}
	return 0
}
