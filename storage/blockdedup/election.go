// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockdedup

import (
	"cmp"
	"slices"
	"sync"
)

// election chooses the scrapes of a group of series in one window and its margins.
type election struct {
	group     []*candidate
	timelines [][]scrape // By replica.
	elected   []scrape   // In time order.

	spare, offered []scrape // Buffers that are kept for reuse.
}

var elections = sync.Pool{New: func() any { return &election{} }}

// run sets e.elected.
func (e *election) run(group []*candidate) {
	e.group, e.elected = group, e.elected[:0]
	e.timelines = slices.Grow(e.timelines[:0], len(group[0].tracks))[:len(group[0].tracks)]
	present, last := 0, 0
	for r := range e.timelines {
		if e.timelines[r] = timeline(e.timelines[r], group, r); len(e.timelines[r]) > 0 {
			present, last = present+1, r
		}
	}
	if present <= 1 {
		e.elected = append(e.elected, e.timelines[last]...)
		return
	}
	// A counter does not depend on earlier samples, and each switch puts its rate at risk.
	if !slices.ContainsFunc(group, (*candidate).isCounter) {
		markWarmUps(e.timelines)
	}
	for h := range stale {
		for _, own := range e.timelines {
			e.offered = appendWithHealth(e.offered[:0], own, h)
			e.fill(e.offered)
		}
	}
	e.offered = e.offered[:0]
	for _, own := range e.timelines {
		e.offered = appendWithHealth(e.offered, own, stale)
	}
	slices.SortStableFunc(e.offered, byTime)
	e.addMarkers(e.offered)
}

func appendWithHealth(to, from []scrape, h health) []scrape {
	for _, s := range from {
		if s.health == h {
			to = append(to, s)
		}
	}
	return to
}

// fill elects those of the offered scrapes of one replica that lie in gaps between the elected
// scrapes.
func (e *election) fill(offered []scrape) {
	if len(offered) == 0 {
		return
	}
	out, at := e.spare[:0], 0
	for len(offered) > 0 {
		for ; at < len(e.elected) && e.elected[at].t <= offered[0].t; at++ {
			out = append(out, e.elected[at])
		}
		var g gap
		n := len(offered)
		if at > 0 && e.elected[at-1].replica != offered[0].replica {
			g.before = &e.elected[at-1]
		}
		if at < len(e.elected) {
			for n = 1; n < len(offered) && offered[n].t < e.elected[at].t; {
				n++
			}
			if e.elected[at].replica != offered[0].replica {
				g.after = &e.elected[at]
			}
		}
		start := len(out)
		if out = g.appendFill(out, offered[:n]); len(out) > start {
			out = append(out[:start], e.guardCounters(g, out[start:])...)
		}
		offered = offered[n:]
	}
	e.elected, e.spare = append(out, e.elected[at:]...), e.elected
}

// gap is the time between two elected scrapes. A side is nil unless another replica than the
// standby has a scrape there.
type gap struct{ before, after *scrape }

// appendFill appends those scrapes of a standby that replace scrapes which are missing in the gap.
func (g gap) appendFill(out, offered []scrape) []scrape {
	// A lone scrape, as at the edge of an imported block, has no interval of its own.
	if edge := cmp.Or(g.before, g.after); edge != nil && len(offered) == 1 && offered[0].interval == maxInterval {
		offered[0].interval = edge.interval
	}
	if g.before != nil && g.after != nil && 2*(g.after.t-g.before.t) <= 3*offered[0].interval {
		return out
	}
	for len(offered) > 0 {
		n := 1
		for n < len(offered) && offered[n].follows(offered[n-1]) && 2*(offered[n].t-offered[n-1].t) <= 3*offered[n].interval {
			n++
		}
		out, offered = append(out, g.trim(offered[:n])...), offered[n:]
	}
	return out
}

// trim returns the part of an uninterrupted run of scrapes that fills the gap, with one scrape for
// each missing one.
func (g gap) trim(run []scrape) []scrape {
	// Unless the standby saw the series at about a time when a scrape was due, nothing is missing:
	// the series has just begun or ended between the scrapes of the two replicas.
	first, last := run[0], run[len(run)-1]
	if g.before != nil && last.t-g.before.t < last.interval*15/16 || g.after != nil && g.after.t-first.t < first.interval*15/16 {
		return nil
	}
	for g.before != nil && len(run) > 1 && 2*(run[0].t-g.before.t) <= run[0].interval {
		run = run[1:]
	}
	for n := len(run) - 1; g.after != nil && n > 0 && 2*(g.after.t-run[n].t) < run[n].interval; n-- {
		run = run[:n]
	}
	return run
}

// addMarkers elects the stale scrapes at which the family really ends.
func (e *election) addMarkers(markers []scrape) {
	if len(markers) == 0 {
		return
	}
	out, rest := e.spare[:0], e.elected
	for _, m := range markers {
		for ; len(rest) > 0 && rest[0].t <= m.t; rest = rest[1:] {
			out = append(out, rest[0])
		}
		if n := len(out); n > 0 && out[n-1].t < m.t && e.ends(m, out[n-1], rest) {
			out = append(out, m)
		}
	}
	e.elected, e.spare = append(out, rest...), e.elected
}

// ends reports whether the stale scrape m belongs between the elected scrapes prev and later.
func (e *election) ends(m, prev scrape, later []scrape) bool {
	reach := 2 * max(m.interval, prev.interval)
	resumes := len(later) > 0 && later[0].t-m.t <= reach
	if m.follows(prev) {
		return !resumes || later[0].replica == m.replica
	}
	if resumes || prev.health == stale || m.t-prev.t > Lookback {
		return false
	}
	// The marker of a standby counts if the elected replica died before it could write its own.
	own := e.timelines[prev.replica][prev.index+1:]
	return len(own) == 0 || own[0].health != stale || own[0].t-prev.t > reach
}

// record appends the elected scrapes in the closed range to the spans of the members, and returns
// the number of new spans.
func (e *election) record(mint, maxt int64) (added int) {
	for i := 0; i < len(e.elected) && e.elected[i].t <= maxt; i++ {
		first := e.elected[i]
		if first.t < mint {
			continue
		}
		var prev *scrape
		if i > 0 {
			prev = &e.elected[i-1]
		}
		for i+1 < len(e.elected) && e.elected[i+1].t <= maxt && e.elected[i+1].follows(e.elected[i]) {
			i++
		}
		for _, c := range e.group {
			n := len(c.spans)
			c.addRun(prev, first, e.elected[i].t)
			added += len(c.spans) - n
		}
	}
	return added
}

// addRun adds the consecutive scrapes from first until the time end. prev is the elected scrape
// before them, if there is one.
func (c *candidate) addRun(prev *scrape, first scrape, end int64) {
	r := int(first.replica)
	if prev != nil && prev.replica != first.replica && first.t-prev.t <= Lookback {
		// A member that the new replica lacks would otherwise stay visible beside its counterpart: a
		// pending alert beside the firing one, or le="1" beside le="1.0".
		old := c.tracks[prev.replica].between(prev.t, prev.t)
		if len(old) > 0 && !old[0].stale() && c.inReplicas() && len(c.tracks[r].between(first.t, first.t+first.interval)) == 0 {
			c.spans = append(c.spans, span{first.t, first.t, marker})
			first.t++
		}
	}
	if r == stored || c.tracks[r] == nil || first.t > end {
		return
	}
	if n := len(c.spans) - 1; n >= 0 && prev != nil && first.follows(*prev) && c.spans[n].replica == r && c.spans[n].to == prev.t {
		c.spans[n].to = end
	} else {
		c.spans = append(c.spans, span{first.t, end, r})
	}
}
