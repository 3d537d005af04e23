// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"slices"
)

// isGap reports whether at least one scrape is missing between two timestamps.
func isGap(from, to, every int64) bool { return to > from+every*3/2+jitter }

// leavesGap reports whether at least one scrape is missing between the stored ones and s.
func (f *family) leavesGap(s scrape) bool { return isGap(f.storedTo, s.t, f.interval()) }

// leavesFillableGap is like leavesGap, but ignores the gaps that are not known to be a fault of the
// sender: before the interval is known, and after the end of the family.
func (f *family) leavesFillableGap(s scrape) bool {
	return f.knowsInterval() && !f.hasEnded() && f.leavesGap(s)
}

// fillsGap reports whether s lies in a gap that the scrape later would leave.
func (f *family) fillsGap(s, later scrape) bool {
	if !s.found || !f.leavesFillableGap(later) || s.t > f.gapEnd(later) {
		return false
	}
	if s.quality >= later.quality {
		return true
	}
	// A scrape that is down only counts if the better one is too much later to contradict it.
	longBefore := later.t > s.t+f.timeout()
	return s.quality == down && (longBefore || isGap(s.t, later.t, f.interval()) && f.sawTargetFail(s.by))
}

// gapEnd returns the latest timestamp before s at which a scrape is not a copy of s.
func (f *family) gapEnd(s scrape) int64 {
	if f.aligned {
		return s.t - 1
	}
	return s.t - int64(f.every)/2
}

// sawTargetFail reports whether a replica's up has fallen to 0 since the last stored scrape.
// That indicates an outage, unlike the zeros of a replica that never reaches the target.
func (f *family) sawTargetFail(by Replica) bool {
	return f.isUp() && slices.ContainsFunc(f.members[0].held, func(h heldSample) bool {
		return h.by == by && h.t > f.storedTo && h.fell && h.quality == down
	})
}

// awaitsGapFill reports whether s leaves a gap that a standby other than its sender has filled or
// may yet fill. The gap usually means that the sender has restarted.
func (f *family) awaitsGapFill(s scrape, c *ruleContext) bool {
	if !f.leavesFillableGap(s) {
		return false
	}
	for i := range f.replicas {
		r := &f.replicas[i]
		if r.id == f.elected || r.id == s.by {
			continue
		}
		next := f.nextScrape(r)
		mayDeliver := !c.preview && f.isAlive(r, c.now)
		fills := f.fillsGap(next, s) && (next.final || mayDeliver)
		mayFill := mayDeliver && !next.found && r.quality >= s.quality && r.newest < s.t
		if fills || mayFill {
			return true
		}
	}
	return false
}

// soleGapFill returns the next scrape of r if other replicas have scrapes too, but each would skip
// that one and leave a gap. The queues of r then deliver a backlog at different speeds. If the
// scrape is stored now, the slower queues complete it. After a takeover, they would fill the gap
// for their own series only.
func (f *family) soleGapFill(r *replica, c *ruleContext) (sole scrape) {
	s := f.nextScrape(r)
	for i := range f.replicas {
		other := f.nextScrape(&f.replicas[i])
		if !other.found || other.by == r.id {
			continue
		}
		// After a takeover, a short gap is not filled at all. That is better than the risk that a queue
		// has hung and never delivers its part of s.
		preferShortGap := c.strict && !s.final && other.final && other.t <= f.storedTo+f.timeout()
		if !f.fillsGap(s, other) || preferShortGap {
			return scrape{}
		}
		sole = s
	}
	return sole
}

// recordGap updates gaplessSince before s is stored. That lets late samples fill the gap before s,
// which they do series by series.
func (f *family) recordGap(s scrape) {
	single := len(f.members) == 1
	resumes := f.down && s.hasValues()
	// A short gap is better than the part of a scrape that would result if the other series have
	// already arrived and been dropped.
	worthFilling := f.knowsInterval() && f.leavesGap(s) && (single || s.t > f.storedTo+f.timeout())
	if !resumes && !worthFilling {
		return
	}
	f.gaplessSince = s.t
	if f.down && !single { // Copies of s would reach only the series that have resumed.
		f.gaplessSince -= int64(f.every)
	}
}
