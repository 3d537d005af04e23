// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"time"

	"github.com/deucaliondb/deucalion/cluster"
)

// minClockJump is the smallest change of the wall clock that counts as a jump.
const minClockJump = time.Second

// wallClock detects jumps of the wall clock by comparing it with the monotonic clock. It compares
// only the time between two checks, because a slewed clock accumulates drift without limit.
type wallClock struct{ last time.Time }

func newWallClock() *wallClock { return &wallClock{time.Now()} }

// jump returns how far the clock has jumped since the last call, or 0 if it has not.
func (w *wallClock) jump() time.Duration {
	now := time.Now()
	by := now.Round(0).Sub(w.last.Round(0)) - now.Sub(w.last) // Round(0) strips the monotonic reading.
	w.last = now
	if by.Abs() < minClockJump {
		return 0
	}
	return by
}

// stopAllScrapes stops all scrape loops without stale markers, so that they can be restarted after
// a clock jump. Prometheus aligns timestamps to a schedule that starts with a loop's first scrape
// and only moves forward. After the clock has been set back, all scrapes would get the same
// timestamp until the clock has caught up.
func (s *Scraper) stopAllScrapes(c *catalog) {
	for job, targets := range s.manager.TargetsActive() {
		s.manager.DisableEndOfRunStalenessMarkers(job, targets)
	}
	s.lost = lostTargets{}
	s.updateTargets(c, &assignment{}, &handover{})
	cluster.Sleep(s.ctx, 3*time.Duration(managerReloadInterval)) // Let the manager apply the empty update.
}
