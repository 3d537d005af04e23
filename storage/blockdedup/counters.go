// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockdedup

import (
	"math"
	"slices"
)

const (
	// guardIntervals is the number of scrape intervals for which a standby may lag behind or run
	// ahead of the elected replica, and still be taken for a view of the same counter.
	guardIntervals = 4
	// minEvidence and maxEvidence bound the number of samples that must not decrease for a series to
	// count as a counter, if its name does not say so.
	minEvidence, maxEvidence = 5, 8

	// Replicas have unrelated counters with equal labels, such as their own metrics. A range that
	// spans a switch between such counters has a wrong rate. So a gap of up to maxUnfilledGap stays
	// empty, and a longer gap keeps a distance of isolation at both ends.
	maxUnfilledGap = 60 * minute
	isolation      = 5 * minute
	// maxSlopeRatio is the largest burst of one counter that is plausible right at a switch.
	maxSlopeRatio = 20
	// maxInitialValue allows for the events that an otherwise idle counter sees during a startup.
	maxInitialValue = 10
)

// guardCounters returns the part of a gap's fill in which no counter goes back at either edge.
func (e *election) guardCounters(g gap, fill []scrape) []scrape {
	head, unrelatedBefore := e.guardEdge(g.before, fill, +1)
	tail, unrelatedAfter := e.guardEdge(g.after, fill, -1)
	short := g.before != nil && g.after != nil && g.after.t-g.before.t <= maxUnfilledGap
	if head+tail >= len(fill) || short && (unrelatedBefore || unrelatedAfter) {
		return nil
	}
	return fill[head : len(fill)-tail]
}

// guardEdge returns the number of scrapes of a fill to skip next to an elected scrape, and whether
// the two replicas have unrelated counters. direction is +1 if the fill is later than the edge, and
// -1 if it is earlier.
func (e *election) guardEdge(edge *scrape, fill []scrape, direction int64) (skip int, unrelated bool) {
	if edge == nil {
		return 0, false
	}
	nearest := func(i int) scrape {
		if direction < 0 {
			i = len(fill) - 1 - i
		}
		return fill[i]
	}
	interval := max(edge.interval, nearest(0).interval)
	distance := int64(0) // Scrapes up to this distance from the edge are skipped.
	for _, c := range e.group {
		own := mirror(c.tracks[edge.replica], edge.t, direction, -maxEvidence*interval, 0)
		if len(own) == 0 {
			continue
		}
		standby := mirror(e.counterpart(c, fill[0]), edge.t, direction, -(guardIntervals+2)*interval, isolation+guardIntervals*interval)
		d, differs := skipDistance(own, standby, interval, c.isCounter(), c.recorded)
		distance, unrelated = max(distance, d), unrelated || differs
	}
	for skip < len(fill) && (nearest(skip).t-edge.t)*direction <= distance {
		skip++
	}
	return skip, unrelated
}

// counterpart returns the track of the series that has the role of c in the replica of s, or nil.
func (e *election) counterpart(c *candidate, s scrape) *track {
	if k := c.tracks[s.replica]; k != nil && len(k.points) > 0 {
		return k
	}
	for _, other := range e.group {
		if k := other.tracks[s.replica]; other.role == c.role && k != nil && len(k.points) > 0 {
			return k
		}
	}
	return nil
}

// mirror returns the numbers of a track in the closed range [from, to], with times relative to
// origin. If direction is -1, it reverses time and negates the values. A counter then still
// increases, so the end of a gap can be treated like its start.
func mirror(k *track, origin, direction, from, to int64) (out []point) {
	if direction < 0 {
		from, to = -to, -from
	}
	for _, p := range k.between(origin+from, origin+to) {
		if !math.IsNaN(p.v) {
			out = append(out, point{(p.t - origin) * direction, p.v * float64(direction)})
		}
	}
	if direction < 0 {
		slices.Reverse(out)
	}
	return out
}

// skipDistance compares one series around a switch at time 0, from the samples in own to those in
// standby. It returns the time until which the standby must be skipped, and whether the two are
// unrelated counters.
//
// The result of a recording rule is never taken for an unrelated counter, unless it is named like
// one. It rises steadily while the range of the rule fills up after a restart, so a large step only
// means that one replica lacks data.
func skipDistance(own, standby []point, interval int64, counter, recorded bool) (distance int64, unrelated bool) {
	own = own[max(0, len(own)-maxEvidence):]
	rising := own[lastDrop(own):]
	last := own[len(own)-1]
	if !counter && (len(rising) < len(own) || len(own) < minEvidence || last.v == own[0].v) {
		return 0, false
	}
	// The standby's samples from before base until after the switch show whether a drop is real.
	base := rising[max(0, len(rising)-guardIntervals)]
	for len(standby) > 1 && standby[1].t <= base.t {
		standby = standby[1:]
	}
	next := slices.IndexFunc(standby, func(p point) bool { return p.t > 0 })
	if next < 0 {
		next = len(standby) - 1 // The standby has a gap here too.
	}
	if next < 0 {
		return 0, false
	}
	if reset := lastDrop(standby[:next+1]); reset > 0 {
		if !counter || standby[reset].t > last.t {
			return 0, false
		}
		standby, next = standby[reset:], next-reset
	}
	first, then := standby[0], standby[next]
	// Without an overlap, as at the edge of an imported block, the step is the only evidence.
	overlap := first.t <= base.t
	warmingUp := recorded && !counter
	if first.t > 0 && restarts(base, last, standby) || warmingUp && differsByHalf(last.v, then.v) {
		return 0, false
	}
	if !warmingUp && then.t > 0 && last.t-base.t >= 2*interval {
		if then.v < base.v || overlap && first.v > last.v || !overlap && leaps(base, last, standby[next:]) {
			return max(isolation, guardIntervals*interval), overlap
		}
	}
	for i := next; i < len(standby) && standby[i].t <= guardIntervals*interval; i++ {
		if standby[i].v >= last.v || i > next && standby[i].v < standby[i-1].v {
			break
		}
		distance = max(0, standby[i].t)
	}
	return distance, false
}

func differsByHalf(a, b float64) bool {
	return min(math.Abs(a), math.Abs(b)) < max(math.Abs(a), math.Abs(b))/2
}

// slope returns the increase per millisecond from a to b.
func slope(a, b point) float64 { return (b.v - a.v) / float64(max(1, b.t-a.t)) }

// restarts reports whether the step from last to the later points is a drop to a value that the
// counter can have reached since a restart. rate handles such a drop correctly.
func restarts(base, last point, later []point) bool {
	// Mirrored values are negative, so the lower magnitude is the value after the drop either way.
	low, high := min(math.Abs(last.v), math.Abs(later[0].v)), max(math.Abs(last.v), math.Abs(later[0].v))
	rate := max(slope(base, last), slope(later[0], later[len(later)-1]))
	return later[0].v < last.v && low < high/2 && low <= maxInitialValue+2*rate*float64(later[0].t-base.t)
}

// leaps reports whether the step from last to the later points is far steeper than the increase on
// either side.
func leaps(base, last point, later []point) bool {
	before, after := slope(base, last), slope(later[0], later[len(later)-1])
	step := (later[0].v - last.v) / float64(later[0].t-base.t)
	return before > 0 && after > 0 && step > maxSlopeRatio*max(before, after)
}

// lastDrop returns the index of the last point that is lower than its predecessor, or 0.
func lastDrop(points []point) int {
	for i := len(points) - 1; i > 0; i-- {
		if points[i].v < points[i-1].v {
			return i
		}
	}
	return 0
}
