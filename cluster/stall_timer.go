// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/internal/util/tick"
)

// retryGap is how soon after a failure new work counts as a retry.
const retryGap = time.Second

// stallTimer measures how long work has been pending without any of it succeeding. Slow work is no
// stall as long as some of it completes, and neither is a pause of this process. The zero value is
// ready to use. Safe for concurrent use.
type stallTimer struct {
	clock tick.AwakeClock

	mu       sync.Mutex // Protects the fields below.
	pending  int
	since    time.Time
	failedAt time.Time
}

// begin records the start of work. A retry continues the stall that its predecessor timed out on.
func (s *stallTimer) begin() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := s.clock.Now(); s.pending == 0 && now.Sub(s.failedAt) >= retryGap {
		s.since = now
	}
	s.pending++
}

// end records the outcome of work.
func (s *stallTimer) end(succeeded bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending--
	if now := s.clock.Now(); succeeded {
		s.since, s.failedAt = now, time.Time{}
	} else {
		s.failedAt = now
	}
}

// advance records progress of the pending work.
func (s *stallTimer) advance() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.since = s.clock.Now()
}

// stall returns the length of the current stall. It must be called at least once per second while
// the result matters; see tick.AwakeClock.
func (s *stallTimer) stall() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := s.clock.Now(); s.pending > 0 {
		return now.Sub(s.since)
	}
	return 0
}
