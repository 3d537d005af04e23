// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hamodel

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

const (
	second = int64(1000)
	minute = 60 * second
	never  = int64(math.MaxInt64 / 4)
)

// span is the time range [from, to).
type span struct{ from, to int64 }

func (s span) contains(t int64) bool { return s.from <= t && t < s.to }
func (s span) overlaps(o span) bool  { return s.from <= o.to && o.from <= s.to }
func (s span) String() string        { return seconds(s.from) + ".." + seconds(s.to) }

func seconds(t int64) string {
	if t >= never {
		return "never"
	}
	return fmt.Sprint(float64(t) / 1000)
}

type faultKind string

const (
	crash       faultKind = "crash"       // Loses the queued samples and the state of the alerts.
	wipe        faultKind = "wipe"        // A crash, after which the replica's disk is empty.
	rename      faultKind = "rename"      // A clean restart under a new name.
	hang        faultKind = "hang"        // One shard of the queue sends nothing.
	unreachable faultKind = "unreachable" // The scrapes of one target fail.
	outage      faultKind = "outage"      // The cluster accepts no writes from any replica.
)

type fault struct {
	span
	kind    faultKind
	replica int
	object  int // The shard that hangs, or the target that is unreachable.
}

func (f fault) stops() bool { return f.kind == crash || f.kind == wipe || f.kind == rename }

// episode is a period with faults, followed by enough time for all replicas to recover.
type episode struct {
	span
	healthy int // The replica that no fault affects, other than an outage of the cluster.
}

type scenario struct {
	seed         uint64
	interval     int64 // Scrape interval.
	ruleInterval int64
	// unit scales the faults and the ranges of the rules, so that every run has a similar number of
	// scrapes.
	unit     int64
	slow     int64 // Longest time from the timestamp of a scrape until the target reads its values.
	window   time.Duration
	end      int64
	queues   []queueConfig // One for each replica.
	targets  []*target
	episodes []episode
	faults   []fault
}

// stableTargets is the number of targets that exist throughout a run. They precede the pods.
const stableTargets = 3

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

func between(r *rand.Rand, lo, hi int64) int64 { return lo + r.Int64N(hi-lo+1) }

// random returns a generator for one part of the scenario, so that the parts are independent.
func (s *scenario) random(part int) *rand.Rand { return rand.New(rand.NewPCG(s.seed, uint64(part))) }

func (s *scenario) ruleRange() int64 { return 8 * s.unit }
func (s *scenario) alertFor() int64  { return 6 * s.unit }

// warmUp is the time after which the ranges of all rules and queries are filled.
func (s *scenario) warmUp() int64 { return 14 * s.unit }

// newScenario draws everything except the faults and the pods.
func newScenario(seed uint64) *scenario {
	s := &scenario{seed: seed}
	r := s.random(0)
	// Consecutive seeds cover all intervals.
	intervals := []int64{2 * second, 5 * second, 15 * second, 30 * second, minute, 4 * minute, 10 * second, 3 * minute}
	s.interval = intervals[seed%uint64(len(intervals))]
	s.ruleInterval = min(pick(r, s.interval, s.interval, max(s.interval/3, second), 2*s.interval), 4*minute)
	s.unit = max(s.interval, s.ruleInterval, 5*second)
	s.slow = pick(r, 20, s.interval/10, s.interval*6/10, s.interval*6/10)
	s.slow = min(s.slow, 9*second) // The default scrape timeout is 10 s.
	s.window = pick(r, 0, time.Hour)
	for range pick(r, 2, 2, 3) {
		s.queues = append(s.queues, drawQueue(r))
	}
	for i := range stableTargets {
		s.targets = append(s.targets, s.drawTarget(r, fmt.Sprint("node", i), span{0, never}))
	}
	return s
}

// drawScenario returns a scenario in which one replica is healthy at any time.
func drawScenario(seed uint64) *scenario {
	s := newScenario(seed)
	r := s.random(1)
	const episodes = 4
	s.end = s.warmUp()
	for i := range episodes {
		e := episode{span{s.end, s.end}, r.IntN(len(s.queues))}
		start := e.from + between(r, 0, 2*s.unit)
		first := len(s.faults)
		onlyOutage := false
		if r.IntN(6) == 0 {
			s.faults = append(s.faults, fault{span: span{start, start + s.drawDuration(r)}, kind: outage})
			onlyOutage = r.IntN(3) > 0
		}
		for replica := range s.queues {
			if replica != e.healthy && !onlyOutage {
				s.drawFaults(r, replica, start+between(r, 0, s.unit), i == episodes-1)
			}
		}
		for _, f := range s.faults[first:] {
			if e.to = max(e.to, f.from); f.to < never {
				e.to = max(e.to, f.to)
			}
		}
		e.to += s.ruleRange() + 4*s.unit + minute
		s.episodes, s.end = append(s.episodes, e), e.to
	}
	s.drawTargetChanges(r)
	return s
}

func (s *scenario) drawDuration(r *rand.Rand) int64 {
	return min(30*minute, pick(r,
		between(r, second, s.interval), between(r, s.interval, 4*s.unit), between(r, 4*s.unit, 12*s.unit),
		between(r, 20*second, 150*second)))
}

// drawFaults adds the faults of one replica in one episode.
func (s *scenario) drawFaults(r *rand.Rand, replica int, at int64, mayStayDown bool) {
	f := fault{span: span{at, at + s.drawDuration(r)}, replica: replica}
	switch f.kind = pick(r, crash, crash, wipe, wipe, rename, hang, hang, unreachable, unreachable); f.kind {
	case hang:
		f.object = r.IntN(len(s.queues[replica].shards))
		if r.IntN(3) == 0 { // The samples of the hanging shard are lost.
			s.faults = append(s.faults, fault{span: span{f.to, f.to + s.drawDuration(r)}, kind: crash, replica: replica})
		}
	case unreachable:
		f.object = r.IntN(stableTargets)
	case crash:
		if mayStayDown {
			f.to = never
		}
	}
	s.faults = append(s.faults, f)
}

// drawTargetChanges replaces pods and restarts targets, mostly close to a fault, as when a machine
// fails that runs both a replica and targets.
func (s *scenario) drawTargetChanges(r *rand.Rand) {
	nearFault := func() int64 { return pick(r, s.faults...).from + between(r, -s.interval, 2*s.interval) }
	s.targets[0].down.from = pick(r, nearFault(), between(r, s.warmUp(), s.end))
	s.targets[0].down.to = s.targets[0].down.from + pick(r, 0, between(r, 3*s.unit, 8*s.unit))
	for range 2 {
		ends := []int64{nearFault(), nearFault(), never}
		slices.Sort(ends)
		from := int64(0)
		for _, to := range ends {
			if to-from >= 6*s.unit {
				s.targets = append(s.targets, s.drawTarget(r, fmt.Sprint("pod", len(s.targets)), span{from, to}))
				from = to
			}
		}
	}
}

// faultAt returns the fault of the given kind that affects an object of a replica at time t.
func (s *scenario) faultAt(kind faultKind, replica, object int, t int64) (fault, bool) {
	for _, f := range s.faults {
		if f.kind == kind && f.contains(t) && (kind == outage || f.replica == replica && f.object == object) {
			return f, true
		}
	}
	return fault{}, false
}

func (s *scenario) healthyAt(t int64) int {
	for _, e := range s.episodes {
		if t < e.to {
			return e.healthy
		}
	}
	return s.episodes[len(s.episodes)-1].healthy
}

func replicaName(replica int) string { return string(rune('a' + replica)) }

func (s *scenario) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "seed %d: scrapes every %s s that take up to %s s, rules every %s s, out-of-order window %s, end %s\n",
		s.seed, seconds(s.interval), seconds(s.slow), seconds(s.ruleInterval), s.window, seconds(s.end))
	for i, q := range s.queues {
		fmt.Fprintf(&b, "  replica %s: %s\n", replicaName(i), q)
	}
	for _, t := range s.targets {
		fmt.Fprintf(&b, "  target %s: exists %s, down %s\n", t.name, t.life, t.down)
	}
	for _, e := range s.episodes {
		fmt.Fprintf(&b, "  %s: %s is healthy\n", e.span, replicaName(e.healthy))
	}
	for _, f := range s.faults {
		fmt.Fprintf(&b, "  %s: %s", f.span, f.kind)
		if f.kind != outage {
			fmt.Fprintf(&b, " on %s", replicaName(f.replica))
		}
		if f.kind == hang || f.kind == unreachable {
			fmt.Fprintf(&b, " of number %d", f.object)
		}
		b.WriteString("\n")
	}
	return b.String()
}

// drawLoneSender returns a scenario in which only the first replica sends from the time alone on.
func drawLoneSender(seed uint64) (s *scenario, alone int64) {
	s = newScenario(seed)
	r := s.random(1)
	if s.queues = s.queues[:pick(r, 1, 2)]; len(s.queues) > 1 {
		s.faults = append(s.faults, fault{span: span{s.warmUp(), never}, kind: crash, replica: 1})
		alone = s.warmUp() + 2*s.unit
	}
	s.end = s.warmUp() + 4*s.unit + minute
	for range 5 {
		s.drawFaults(r, 0, s.end, false)
		for _, f := range s.faults {
			if f.replica == 0 {
				s.end = max(s.end, f.to+6*s.unit+minute)
			}
		}
	}
	s.drawTargetChanges(r)
	return s, alone
}
