// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"context"
	"iter"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// A standby takes over only when a later sample proves that the elected replica has stopped. A
// query for the present cannot wait for that, so it is shown the samples that the takeover would
// store. Remote read, remote write and backups see only stored samples.

// Selector describes a PromQL selector. Times are in milliseconds.
type Selector struct {
	Matchers   []*labels.Matcher
	Start, End int64 // The closed range that the query reads.
	Range      int64 // The duration of a range selector, or 0 for an instant selector.
	SentTo     int64 // The newest timestamp that any replica has sent for any series.
	// RulesByName recognizes rule results by their names too. It is set from log format level 16 on.
	RulesByName bool
}

// Tail is the continuation of a stored series.
type Tail struct {
	Labels  labels.Labels
	Samples []storage.Sample
}

// due returns the age of the newest stored scrape from which the selector is shown held samples.
// That is one and a half intervals, or less if the selector would otherwise find too few samples.
func (s *Selector) due(f *family) int64 {
	every := f.interval()
	due := every * 3 / 2
	// A standby's rules may have incomplete data, so the usual lag of the elected replica is no
	// reason to show their results.
	if f.hasRuleResults(s.RulesByName) {
		due = f.takeoverAge()
	}
	if s.Range > 0 {
		return min(due, max(s.Range-every, every))
	}
	return min(due, lookback-1, max(s.End-s.Start, every))
}

// hasRuleResults reports whether the family comes from a rule. Equal timestamps alone do not show
// that, because two replicas can also scrape a target at the same offset.
func (f *family) hasRuleResults(byName bool) bool {
	if !f.aligned || !byName || len(f.members) == 0 {
		return f.aligned
	}
	name := f.members[0].Labels.Get(model.MetricNameLabel)
	return strings.Contains(name, ":") || name == "ALERTS" || name == "ALERTS_FOR_STATE"
}

func (s *Selector) matches(m *Member) bool {
	for _, x := range s.Matchers {
		if !x.Matches(m.Labels.Get(x.Name)) {
			return false
		}
	}
	return true
}

// mayMatchName reports whether the selector may match a family with the given base name.
func (s *Selector) mayMatchName(base string) bool {
	matches := func(name string) bool {
		return !slices.ContainsFunc(s.Matchers, func(x *labels.Matcher) bool {
			return x.Name == model.MetricNameLabel && !x.Matches(name)
		})
	}
	return matches(base) || slices.ContainsFunc(seriesutil.FamilySuffixes[:], func(suffix string) bool { return matches(base + suffix) })
}

// Preview returns the held samples that continue the selected series, for families whose stored
// scrapes are overdue at the end of the selector. The result is sorted by labels. It takes the read
// lock.
func (t *Tracker) Preview(ctx context.Context, s Selector) ([]Tail, error) {
	var out []Tail
	e := effects{strict: true} // A preview stores nothing, so it does not depend on the format level.
	for f := range t.overdueFamilies(ctx, &s) {
		e.released = e.released[:0]
		now := max(s.End, f.newest())
		c := ruleContext{now: now, takeoverAge: s.due(f), capacity: f.capacity(&e), preview: true, sentTo: s.SentTo}
		c.ruleResults = f.hasRuleResults(s.RulesByName)
		f.advance(&c, &e)
		slices.SortStableFunc(e.released, func(a, b Release) int { return labels.Compare(a.Member.Labels, b.Member.Labels) })
		var last *Member
		for _, r := range e.released {
			if r.T < s.Start || r.T > s.End || !s.matches(r.Member) {
				continue
			}
			if r.Member != last {
				out, last = append(out, Tail{Labels: r.Member.Labels}), r.Member
			}
			out[len(out)-1].Samples = append(out[len(out)-1].Samples, r.Sample)
		}
	}
	slices.SortFunc(out, func(a, b Tail) int { return labels.Compare(a.Labels, b.Labels) })
	return out, ctx.Err()
}

// scanBatch is the number of families that a query examines before it lets Apply have the lock.
const scanBatch = 512

// overdueFamilies yields copies of the selected families that are overdue and undecided. It ends
// early if ctx is canceled.
func (t *Tracker) overdueFamilies(ctx context.Context, s *Selector) iter.Seq[*family] {
	return func(yield func(*family) bool) {
		var copies []*family
		var view familyView
		for _, all := range t.candidates(s) {
			for batch := range slices.Chunk(all, scanBatch) {
				copies = copies[:0]
				t.RLock()
				for _, f := range batch {
					v := view.ofFamily(f)
					overdue := v.idle != settled && s.End >= v.storedTo+s.due(v)
					if overdue && v.isUndecided() && slices.ContainsFunc(f.members, s.matches) {
						copies = append(copies, f.clone())
					}
				}
				t.RUnlock()
				if ctx.Err() != nil || slices.ContainsFunc(copies, func(f *family) bool { return !yield(f) }) {
					return
				}
			}
		}
	}
}

// candidates returns the lists of the families whose names the selector may match. The lists may be
// read without the lock, because their elements are never overwritten.
func (t *Tracker) candidates(s *Selector) (out [][]*family) {
	t.RLock()
	defer t.RUnlock()
	for _, x := range s.Matchers {
		if x.Name == model.MetricNameLabel && x.Type == labels.MatchEqual {
			return [][]*family{t.byName[seriesutil.BaseName(x.Value)]}
		}
	}
	for name, all := range t.byName {
		if s.mayMatchName(name) {
			out = append(out, all)
		}
	}
	return out
}

// isUndecided reports whether a replica has sent something that the stored scrapes do not reflect.
func (f *family) isUndecided() bool {
	return slices.ContainsFunc(f.replicas, func(r replica) bool {
		return r.newest > f.storedTo || r.quality == down && !f.down
	})
}
