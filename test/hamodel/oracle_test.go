// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hamodel

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/promql"
	"github.com/stretchr/testify/require"
)

// oracle compares query results with those of the reference replica.
type oracle struct {
	*scenario
	step     int64
	partners partners
	expected map[string]result // By the name of the check.
	compared int               // Number of results for which the reference has a value.
	failures []failure         // The first failure of each check, live and afterwards.
}

type failure struct {
	check    check
	live     bool
	t        int64
	instance string
	text     string
}

func (f failure) name() string {
	if f.live {
		return "live " + f.check.name
	}
	return f.check.name
}

func newOracle(t *testing.T, s *scenario, until int64) *oracle {
	o := &oracle{scenario: s, step: min(s.interval/2, s.ruleInterval, minute), expected: map[string]result{}}
	flawless := *s
	flawless.faults = nil
	reference := openNode(t)
	for _, c := range newReplica(&flawless, -1).run(span{0, until}) {
		require.Empty(t, reference.write(request{points: c.points}).Refused)
	}
	for _, c := range s.checks() {
		o.expected[c.name] = reference.query(cmp.Or(c.sumOf, c.expr), 0, until, o.step)
	}
	return o
}

// window returns the times at which the reference may have the result that is correct at time t.
//
// The reference sees a change up to an interval late, and a slow scrape sees it early. The
// deduplicated series sees it up to maxGap late, and a live query also lacks the samples that are
// still queued. Rules add their own interval, in both directions because an alert's "for" rounds.
func (o *oracle) window(c check, t, lag int64) span {
	if c.metrics == "ALERTS" {
		lag = max(lag, o.firingDelay(t))
	}
	w := span{t - lag - o.maxGap(o.interval), t + o.interval + o.slow}
	if c.rule {
		w = span{w.from - o.slow - o.maxGap(o.ruleInterval), w.to + o.ruleInterval}
	}
	return span{w.from - o.step, w.to + o.step}
}

// envelope returns the range of the values in w, and whether all steps or any step has a value.
func (o *oracle) envelope(points []promql.FPoint, w span) (b bounds, always, ever bool) {
	w.from = max(w.from, 0)
	b = bounds{math.Inf(1), math.Inf(-1)}
	n := int64(0)
	for _, p := range points[search(points, w.from):search(points, w.to)] {
		b, n = bounds{min(b.lo, p.F), max(b.hi, p.F)}, n+1
	}
	return b, n == (firstTick(w.to, 0, o.step)-firstTick(w.from, 0, o.step))/o.step, n > 0
}

func search(points []promql.FPoint, t int64) int {
	i, _ := slices.BinarySearchFunc(points, t, func(p promql.FPoint, t int64) int { return cmp.Compare(p.T, t) })
	return i
}

// expect returns the correct values of a series at time t, and whether it must or may be present.
func (o *oracle) expect(c check, name, instance string, t, lag int64) (b bounds, must, may bool) {
	w := o.window(c, t, lag)
	if c.sumOf != "" {
		for _, part := range o.expected[c.name] {
			e, always, ever := o.envelope(part.points, w)
			if always {
				b.lo += e.lo
			}
			if ever {
				b.hi += e.hi
			}
		}
		return b, b.lo > 0, b.hi > 0
	}
	want := o.expected[c.name][name]
	width := c.width + c.recordedWidth
	changed := width > 0 && o.changed(want.instance, span{w.from - width, w.to})
	if changed { // The first two samples may be from different replicas, and so closer together.
		w.to += o.interval
	}
	b, must, may = o.envelope(want.points, w)
	if c.metrics == "ALERTS" && !may {
		duration := int64(0)
		if c.name == "firing" {
			duration = o.alertFor()
		}
		return bounds{1, 1}, false, o.mayAlertBriefly(instance, duration, w)
	}
	if may && c.widen != nil {
		b = c.widen(b, situation{lag, changed})
	}
	// Whether a range around a downtime contains enough samples depends on the offset.
	return b, must && !changed, may
}

// mayAlertBriefly reports whether the condition of an alert ends in w, after it has held for about
// the given duration or longer. Whether a replica sees that much of it depends on the offset.
func (o *oracle) mayAlertBriefly(instance string, duration int64, w span) bool {
	return slices.ContainsFunc(o.targets[:stableTargets], func(g *target) bool {
		if g.name != instance {
			return false
		}
		held := int64(0)
		for t := w.from - duration; t < w.to; t += second / 2 {
			switch {
			case g.overloaded(t) && !g.down.contains(t):
				held += second / 2
			case held > 0 && t >= w.from && held >= duration-o.interval-o.slow-o.ruleInterval:
				return true
			default:
				held = 0
			}
		}
		return false
	})
}

// changed reports whether a target started, restarted or ended in w.
func (o *oracle) changed(instance string, w span) bool {
	return slices.ContainsFunc(o.targets, func(g *target) bool {
		return g.name == instance && (g.down.overlaps(w) || w.contains(g.life.from) || w.contains(g.life.to))
	})
}

// compare checks the result of c at time t.
func (o *oracle) compare(c check, got result, t, lag int64, live bool) {
	names := slices.Collect(maps.Keys(got))
	if c.sumOf != "" {
		names = []string{"{}"}
	} else {
		names = slices.AppendSeq(names, maps.Keys(o.expected[c.name]))
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		f := failure{check: c, live: live, t: t, instance: cmp.Or(got[name].instance, o.expected[c.name][name].instance)}
		if o.excluded(c, f.instance, o.window(c, t, lag), t, live) {
			continue
		}
		b, must, may := o.expect(c, name, f.instance, t, lag)
		if live && (!may || c.sumOf != "") {
			b, _, may = o.expect(c, name, f.instance, t, lag+o.endDelay(t))
		}
		if live && c.name == "absent" { // It starts when another series ends.
			_, must, _ = o.expect(c, name, f.instance, t, lag+o.endDelay(t))
		}
		// Nothing announces the firing series, so it may arrive after the end of the pending one.
		if must = must && !(live && c.family == "ALERTS"); must {
			o.compared++
		}
		const rounding = 1e-6
		points := got[name].points
		i := search(points, t)
		switch present := i < len(points) && points[i].T == t; {
		case !present && must:
			f.text = fmt.Sprintf("%s is missing, want %g to %g", name, b.lo, b.hi)
		case !present:
			continue
		case !may:
			f.text = fmt.Sprintf("%s is %g, want no result", name, points[i].F)
		case points[i].F >= b.lo-rounding && points[i].F <= b.hi+rounding:
			continue
		default:
			f.text = fmt.Sprintf("%s is %g, want %g to %g", name, points[i].F, b.lo, b.hi)
		}
		if !slices.ContainsFunc(o.failures, func(g failure) bool { return g.name() == f.name() }) {
			o.failures = append(o.failures, f)
		}
	}
}
