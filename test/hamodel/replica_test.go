// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hamodel

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"

	"github.com/deucaliondb/deucalion/storage"
)

const lookback = 5 * minute

// commit is the result of one scrape or rule evaluation.
type commit struct {
	at     int64 // The time at which the samples enter the queue.
	points []point
}

// observation is the part of a scrape that the rules read.
type observation struct {
	t, committed int64
	ok           bool
	requests     float64
	overloaded   bool
}

// replica simulates a Prometheus server.
type replica struct {
	*scenario
	index   int // Negative for the reference replica, which has no faults and no slow scrapes.
	rand    *rand.Rand
	offsets []int64         // Scrape offset by target.
	disk    [][]observation // By target.
}

func newReplica(s *scenario, index int) *replica {
	r := &replica{scenario: s, index: index, rand: s.random(10 + index), disk: make([][]observation, len(s.targets))}
	r.drawOffsets()
	return r
}

func (r *replica) drawOffsets() {
	r.offsets = nil
	for _, g := range r.targets {
		// Some scrapes of different replicas nearly coincide, so that they overtake each other.
		r.offsets = append(r.offsets, pick(r.rand, r.rand.Int64N(r.interval), r.rand.Int64N(r.interval), g.phase+r.rand.Int64N(50)))
	}
}

// requests returns all write requests that the replica delivers until the time end.
func (r *replica) requests(end int64) (out []request) {
	name, from := replicaName(r.index), int64(0)
	for _, f := range r.faults {
		if !f.stops() || f.replica != r.index {
			continue
		}
		out = append(out, r.send(name, r.run(span{from, f.from}), f.from, f.kind == rename)...)
		switch from = f.to; f.kind {
		case wipe:
			clear(r.disk)
		case rename:
			name += "'"
			if len(r.queues) > 1 { // Prometheus derives the offsets from its external labels.
				r.drawOffsets()
			}
		}
	}
	return append(out, r.send(name, r.run(span{from, end}), never, false)...)
}

// run returns the commits of one process, in order.
func (r *replica) run(life span) (out []commit) {
	for i := range r.targets {
		out = append(out, r.scrape(i, life)...)
	}
	out = append(out, r.evaluateRules(life)...)
	out = slices.DeleteFunc(out, func(c commit) bool { return c.at >= life.to })
	slices.SortStableFunc(out, func(a, b commit) int { return cmp.Compare(a.at, b.at) })
	return out
}

// firstTick returns the first time from t on that is offset plus a multiple of interval.
func firstTick(t, offset, interval int64) int64 { return t + ((offset-t)%interval+interval)%interval }

// staleTracker adds a stale marker for each series that the previous result had and this one lacks.
type staleTracker struct{ previous []point }

func (s *staleTracker) stamp(t int64, points []point) []point {
	out := slices.Clone(points)
	for _, old := range s.previous {
		if !slices.ContainsFunc(points, func(p point) bool { return p.series == old.series }) {
			marker := storage.Sample{V: math.Float64frombits(value.StaleNaN)}
			if old.H != nil {
				marker = storage.Sample{H: &histogram.Histogram{Sum: marker.V}}
			}
			out = append(out, point{old.series, marker})
		}
	}
	s.previous = points
	for i := range out {
		out[i].T = t
	}
	return out
}

func (r *replica) scrape(index int, life span) (out []commit) {
	g := r.targets[index]
	var stale staleTracker
	for t := firstTick(max(life.from, g.life.from), r.offsets[index], r.interval); t < life.to; t += r.interval {
		if t >= g.life.to { // Prometheus waits for a successor before it ends a removed target.
			return append(out, commit{t + r.interval*11/10, stale.stamp(t, nil)})
		}
		read := t
		if r.index >= 0 {
			read += pick(r.rand, r.rand.Int64N(20), r.rand.Int64N(20), r.rand.Int64N(r.slow), r.slow)
		}
		_, cut := r.faultAt(unreachable, r.index, index, t)
		o := observation{t, read + 1, !cut && !g.down.contains(read), g.requests(read), g.overloaded(read)}
		var points []point
		up := point{series: g.series("up", "", "")}
		if o.ok {
			points, up.V = g.read(read), 1
		}
		if o.committed < life.to {
			r.disk[index] = append(r.disk[index], o)
		}
		out = append(out, commit{o.committed, stale.stamp(t, append(points, up))})
	}
	return out
}

// observed returns the scrapes of a target that a rule with the given range sees at time t.
func (r *replica) observed(index int, t, width int64) []observation {
	all := r.disk[index]
	from, _ := slices.BinarySearchFunc(all, t-width+1, func(o observation, t int64) int { return cmp.Compare(o.t, t) })
	to := from
	for to < len(all) && all[to].committed <= t {
		to++
	}
	return all[from:to]
}

var jobSum = func() *series {
	ls := labels.FromStrings("__name__", "job:requests:sum")
	return &series{labels: ls, text: ls.String()}
}()

// evaluateRules evaluates these rules over the replica's own data, for the stable targets. All
// replicas use the same timestamps, as in Prometheus.
//
//	instance:requests:sum       sum by (instance) (requests_total)
//	instance:requests:increase  increase(requests_total[ruleRange])
//	job:requests:sum            sum(requests_total{instance!="node0"})
//	ALERTS                      overloaded, for alertFor
func (r *replica) evaluateRules(life span) (out []commit) {
	var stale staleTracker
	activeAt := map[int]int64{}
	for t := firstTick(life.from, 777, r.ruleInterval); t < life.to; t += r.ruleInterval {
		var points []point
		add := func(s *series, v float64) { points = append(points, point{s, storage.Sample{V: v}}) }
		sum := 0.0
		for i, g := range r.targets[:stableTargets] {
			if v, ok := r.increase(r.observed(i, t, r.ruleRange())); ok {
				add(g.series("instance:requests:increase", "", ""), v)
			}
			var newest observation
			if seen := r.observed(i, t, lookback); len(seen) > 0 {
				newest = seen[len(seen)-1]
			}
			if newest.ok {
				add(g.series("instance:requests:sum", "", ""), newest.requests)
				if i > 0 {
					sum += newest.requests
				}
			}
			if !newest.ok || !newest.overloaded {
				delete(activeAt, i)
				continue
			}
			activeAt[i] = cmp.Or(activeAt[i], t)
			state := "pending"
			if t-activeAt[i] >= r.alertFor() {
				state = "firing"
			}
			add(g.series("ALERTS", "alertstate", state), 1)
		}
		if sum > 0 {
			add(jobSum, sum)
		}
		out = append(out, commit{t + 2, stale.stamp(t, points)})
	}
	return out
}

// increase approximates the PromQL function, which extrapolates by about one interval.
func (r *replica) increase(seen []observation) (v float64, ok bool) {
	seen = slices.DeleteFunc(slices.Clone(seen), func(o observation) bool { return !o.ok })
	if len(seen) < 2 {
		return 0, false
	}
	for i, o := range seen[1:] {
		if v += o.requests; o.requests >= seen[i].requests {
			v -= seen[i].requests
		}
	}
	covered := seen[len(seen)-1].t - seen[0].t
	return v * float64(min(covered+2*r.interval, r.ruleRange())) / float64(covered), true
}
