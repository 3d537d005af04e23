// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package hapair

import (
	"slices"
	"testing"
	"time"
)

// reactionTime is the time that a busy machine gets to commit a scrape, or to act on a fault.
const reactionTime = 2 * time.Second

// crashGuardDelay is how long crash-loop protection delays the first request to a target after a
// crash, while another node sends its own. See peerAttemptWait in cluster/quarantine.
const crashGuardDelay = time.Second

// scrapeCounts sums up the intervals of all remote targets.
type scrapeCounts struct {
	intervals    int
	requests     int
	mostRequests int // To one target in one interval.
	gapsOnWorst  int // Intervals without a sample on the replica that has most of them.
	gapsOnAll    int // Intervals in which no replica has a sample.
}

func (r *trial) countScrapes(t *testing.T) scrapeCounts {
	var c scrapeCounts
	gapsByReplica := make([]int, len(r.replicas()))
	for _, j := range r.fleet.jobs {
		for _, instance := range j.instances() {
			// The servers of a pair have different offsets. Joint counts use the last one's.
			var intervals []span
			var merged []sample
			for i, m := range r.replicas() {
				up := m.scrapes(t, j, instance)
				intervals = r.intervalsOf(j, up)
				gapsByReplica[i] += len(j.gaps(intervals, up))
				merged = append(merged, up...)
			}
			c.intervals += len(intervals)
			c.gapsOnAll += len(j.gaps(intervals, merged))
			for _, interval := range intervals {
				requests := len(r.fleet.requestsIn(instance, interval))
				c.requests += requests
				c.mostRequests = max(c.mostRequests, requests)
			}
		}
	}
	c.gapsOnWorst = slices.Max(gapsByReplica)
	return c
}

// intervalsOf returns the intervals that count for a target, which are those in which it is up.
func (r *trial) intervalsOf(j job, up []sample) []span {
	return slices.DeleteFunc(scheduleOf(up, j.interval).intervals(r.window()), func(interval span) bool {
		return j == siteJob && r.siteDown.contains(interval.start.Add(jitter))
	})
}

// gaps returns the intervals without a sample. A failed scrape of a live target is no sample.
func (j job) gaps(intervals []span, up []sample) []span {
	return slices.DeleteFunc(slices.Clone(intervals), func(interval span) bool {
		return slices.ContainsFunc(up, func(s sample) bool {
			return interval.contains(s.at) && (j.dead || s.value == "1")
		})
	})
}

// checkScrapes asserts a cluster's invariants for requests and samples.
func (r *trial) checkScrapes(t *testing.T) {
	for _, j := range r.fleet.jobs {
		for _, instance := range j.instances() {
			up := r.machines[0].scrapes(t, j, instance)
			intervals := r.intervalsOf(j, up)
			for _, interval := range intervals {
				requests := slices.DeleteFunc(r.fleet.requestsIn(instance, interval), func(x request) bool { return r.mayBeRetransmitted(j, x) })
				if len(requests) > 1+r.extraRequests(j, requests) {
					t.Errorf("%s got too many requests from %s: %v", instance, interval, requests)
				}
			}
			for _, gap := range j.gaps(intervals, up) {
				report := t.Errorf
				if r.leavesNoTime(j, gap) {
					report = func(format string, args ...any) { t.Logf("No time left: "+format, args...) }
				}
				report("%s has no sample from %s; requests: %v", instance, gap, r.fleet.requestsIn(instance, gap))
			}
		}
	}
	for _, m := range r.machines {
		if _, stopped := r.stopped[m]; stopped {
			continue // No other node can reach its localhost.
		}
		up := m.up(t, m.localInstance())
		intervals := scheduleOf(up, shortInterval).intervals(r.window())
		for _, gap := range (job{}).gaps(intervals, up) {
			t.Errorf("%s has no sample from %s", m.localInstance(), gap)
		}
	}
}

// mayBeRetransmitted reports whether a request may belong to an earlier interval, because TCP
// delivers the requests of a machine that was cut off after its link returns. The wait between
// retransmissions doubles, so the last one can come as long after the fault as the fault has lasted.
func (d disruption) mayBeRetransmitted(j job, r request) bool {
	for _, s := range d.isolated {
		s.end = s.end.Add(s.end.Sub(s.start))
		if d.cannotReach(r.from, j) && s.contains(r.at) {
			return true
		}
	}
	return false
}

// extraRequests returns how many of an interval's requests may be repeated: one for each machine
// that could not commit its scrape, because it stopped or had no quorum.
func (d disruption) extraRequests(j job, requests []request) int {
	uncommitted := map[machine]bool{}
	mark := func(m machine, start, end time.Time) {
		affected := span{start.Add(-j.latency - reactionTime), end}
		for _, r := range requests {
			if r.from == m.host.Addr && affected.contains(r.at) {
				uncommitted[m] = true
			}
		}
	}
	for m, s := range d.stopped {
		mark(m, s.start, s.end)
	}
	for m, s := range d.isolated {
		if d.quorumLost { // The survivor learns of the crashes while it is still an island.
			s.end = s.end.Add(crashGuardDelay)
		}
		mark(m, s.start, s.end)
	}
	return len(uncommitted)
}

// leavesNoTime reports whether a machine stopped before the interval's scrape was committed, and
// so late that a second scrape could not finish within the interval.
func (d disruption) leavesNoTime(j job, interval span) bool {
	committed := interval.start.Add(j.latency + reactionTime)
	for _, stop := range d.stopped {
		takeover := stop.end.Add(d.detection + reactionTime)
		if stop.end.Before(committed) && takeover.Add(j.latency).After(interval.end) {
			return true
		}
	}
	return false
}
