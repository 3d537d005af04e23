// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hamodel

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/promql"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/storage"
)

// run delivers the requests of a scenario to a cluster.
type run struct {
	*scenario
	t         *testing.T
	leader    *node
	partners  partners
	requests  []request // In order of arrival.
	delivered int       // Number of requests that were applied.
	refused   []fsm.RejectedSample
	restarts  []int // The follower restarts before the requests with these numbers.
}

// until returns the time at which the replicas stop. They outlive the scenario, so that no checked
// sample is in flight.
func (s *scenario) until() int64 { return s.end + 6*s.unit + minute }

// allRequests returns the requests of all replicas, in order of arrival.
func (s *scenario) allRequests() (all []request) {
	for i := range s.queues {
		all = append(all, newReplica(s, i).requests(s.until())...)
	}
	slices.SortStableFunc(all, func(a, b request) int { return cmp.Compare(a.at, b.at) })
	return all
}

func newRun(t *testing.T, s *scenario, level uint32) *run {
	r := &run{scenario: s, t: t, partners: partners{}, leader: openCluster(t, level, s.window), requests: s.allRequests()}
	// The state is most complex during a fault.
	random := s.random(2)
	for range 2 {
		at := between(random, 0, s.end)
		if len(s.faults) > 0 {
			at = pick(random, s.faults...).from + between(random, 0, 4*s.unit)
		}
		r.restarts = append(r.restarts, slices.IndexFunc(r.requests, func(q request) bool { return q.at >= at }))
	}
	return r
}

func (r *run) deliverUntil(now int64) {
	for ; r.delivered < len(r.requests) && r.requests[r.delivered].at <= now; r.delivered++ {
		if slices.Contains(r.restarts, r.delivered) {
			r.leader.follower.restart()
		}
		r.partners.record(r.scenario, r.requests[r.delivered])
		r.refused = append(r.refused, r.leader.write(r.requests[r.delivered]).RefusedSamples...)
	}
}

// lag returns the age of the oldest sample that a replica has not delivered yet.
func (r *run) lag(replica int, now int64) int64 {
	oldest := now
	for _, q := range r.requests[r.delivered:] {
		if q.at > now+45*minute+r.unit {
			break
		}
		if q.replica == replica {
			for _, p := range q.points {
				oldest = min(oldest, p.T)
			}
		}
	}
	return now - oldest
}

func (r *run) requireCorrectQueries() {
	failures := r.compareQueries()
	stored := r.leader.stored()
	if len(failures) > 0 {
		r.t.Error(r.scenario)
	}
	for _, f := range failures {
		r.t.Error(r.describe(f, stored))
	}
	r.requireConsistent(stored)
}

// requireConsistent checks the invariants that hold at the end of every run.
func (r *run) requireConsistent(stored map[string][]storage.Sample) {
	if x, found := r.wrongRejection(stored); found {
		t := x.T - base
		r.t.Fatalf("rejected %s at %s: %s\n%s%s", x.Labels, seconds(t), x.Reason, r.scenario, r.history(x.Labels.String(), span{t - 5*r.unit, t + 5*r.unit}, stored))
	}
	r.requireLogMatchesStorage(stored)
	r.leader.requireSameDigest()
}

// wrongRejection returns the first rejected sample that should have been stored or deduplicated.
func (r *run) wrongRejection(stored map[string][]storage.Sample) (_ fsm.RejectedSample, found bool) {
	for _, x := range r.refused {
		if !r.mayBeRejected(x.Labels.Get("instance"), x.T-base, stored[x.Labels.String()]) {
			return x, true
		}
	}
	return fsm.RejectedSample{}, false
}

// delay returns how far a live result may be behind the present. The elected replica may be any that
// is still delivering, and a replica is only known to have stopped once its samples are overdue.
func (r *run) delay(now int64) (d int64) {
	for i, q := range r.queues {
		resumed := r.anyFault(func(f fault) bool {
			return f.kind == hang && f.replica == i && span{f.to, r.backlog(f).to}.contains(now)
		})
		if i != r.healthyAt(now) {
			d = max(d, q.usualLag())
		}
		// A shard that still hangs is no excuse.
		if i == r.healthyAt(now) || resumed || r.catchingUp(span{now, now}) {
			d = max(d, r.lag(i, now))
		}
	}
	return d + queueDelay
}

// compareQueries runs the scenario and returns the queries with wrong results.
func (r *run) compareQueries() []failure {
	o, checks, random := newOracle(r.t, r.scenario, r.until()), r.checks(), r.random(3)
	o.partners = r.partners
	for now := r.warmUp(); now < r.end; now += between(random, 1, 2*r.unit) {
		r.deliverUntil(now)
		lag, delay := r.lag(r.healthyAt(now), now), r.delay(now)
		for _, c := range checks {
			if !r.answerable(c, lag) {
				continue
			}
			got := r.leader.query(c.expr, now, now, 0)
			o.compare(c, got, now, delay, true)
			if random.IntN(8) == 0 {
				r.requireSame(c, got, r.leader.follower.query(c.expr, now, now, 0))
			}
		}
	}
	require.Greater(r.t, o.compared, 200, "too few live results were compared")
	r.deliverUntil(never)
	from := r.warmUp() + random.Int64N(o.step)
	for _, c := range checks {
		got := r.leader.query(c.expr, from, r.end, o.step)
		r.requireSame(c, got, r.leader.follower.query(c.expr, from, r.end, o.step))
		for t := from; t <= r.end; t += o.step {
			o.compare(c, got, t, 0, false)
		}
	}
	return o.failures
}

// answerable reports whether the healthy replica has delivered enough samples for a live query.
func (r *run) answerable(c check, lag int64) bool {
	interval := r.intervalOf(c)
	if c.width == 0 {
		return lag+interval < lookback
	}
	return lag+interval+r.maxGap(interval) < c.width
}

func (r *run) requireSame(c check, leader, follower result) {
	same := maps.EqualFunc(leader, follower, func(a, b resultSeries) bool {
		return slices.EqualFunc(a.points, b.points, func(x, y promql.FPoint) bool { return x.T == y.T && cmp.Compare(x.F, y.F) == 0 })
	})
	if !same {
		require.Equal(r.t, leader, follower, "%s differs on the follower\n%s", c.expr, r.scenario)
	}
}

// requireLogMatchesStorage checks that remote-write endpoints receive exactly the stored samples,
// in order. A LogReader repeats the samples of a retried request, which receivers ignore.
func (r *run) requireLogMatchesStorage(stored map[string][]storage.Sample) {
	require.ElementsMatch(r.t, slices.Collect(maps.Keys(stored)), slices.Collect(maps.Keys(r.leader.logged)))
	for _, name := range slices.Sorted(maps.Keys(stored)) {
		want, newest, seen := stored[name], 0, map[int]bool{}
		for _, x := range r.leader.logged[name] {
			i, found := find(want, x)
			if !found || i < newest && !seen[i] && !r.mayBeOutOfOrder(x.T, want) {
				r.t.Fatalf("the log has %s for %s, which is stored: %t, as sample %d after sample %d\n%s%s",
					formatSample(x), name, found, i, newest, r.scenario, r.history(name, span{x.T - 5*r.unit, x.T + 5*r.unit}, stored))
			}
			newest, seen[i] = max(newest, i), true
		}
		require.Equal(r.t, len(want), len(seen), "the log lacks samples of %s\n%s", name, r.scenario)
	}
}

func find(samples []storage.Sample, x storage.Sample) (int, bool) {
	i, found := slices.BinarySearchFunc(samples, x.T, func(s storage.Sample, t int64) int { return cmp.Compare(s.T, t) })
	return i, found && samples[i].Same(x)
}

// describe prints a failure and the samples around it.
func (r *run) describe(f failure, stored map[string][]storage.Sample) string {
	text := fmt.Sprintf("%s: %s at %s: %s\n", f.name(), f.check.expr, seconds(f.t), f.text)
	selected := regexp.MustCompile(fmt.Sprintf(`^\{__name__="(%s)".*%s`, f.check.metrics, f.instance))
	for _, name := range slices.Sorted(maps.Keys(stored)) {
		if selected.MatchString(name) {
			text += r.history(name, span{f.t - f.check.width - 5*r.unit, f.t + 3*r.unit}, stored)
		}
	}
	return text
}

// history prints the samples of a series that each replica sent, as time=value@arrival. A star
// marks those that are stored at the end of the run.
func (r *run) history(name string, w span, stored map[string][]storage.Sample) string {
	lines := map[string][]string{}
	for _, q := range r.requests {
		for _, p := range q.points {
			if p.text == name && w.contains(p.T) {
				text := formatSample(p.Sample) + "@" + seconds(q.at)
				if _, found := find(stored[name], p.Sample); found {
					text = "*" + text
				}
				lines[q.name] = append(lines[q.name], text)
			}
		}
	}
	text := ""
	for _, replica := range slices.Sorted(maps.Keys(lines)) {
		text += fmt.Sprintf("  %s from %s: %s\n", name, replica, strings.Join(lines[replica], " "))
	}
	return text
}

func formatSample(x storage.Sample) string {
	switch {
	case x.IsStale():
		return seconds(x.T) + "=stale"
	case x.H != nil:
		return fmt.Sprintf("%s=%d", seconds(x.T), x.H.Count)
	}
	return fmt.Sprintf("%s=%.11g", seconds(x.T), x.V)
}
