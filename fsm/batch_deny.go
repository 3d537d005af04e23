// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/deny"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/storage"
)

// DenyRules returns the deny rules that are in force on this node.
func (f *FSM) DenyRules() *deny.Set { return f.local.denyRules.Current() }

// MatchesAllSeries reports whether the series table has series, and all of them match a selector.
func (f *FSM) MatchesAllSeries(selector labels.Selector) bool {
	found := false
	for s := range f.replicated.table.Load().Newest(0) {
		if !selector.Matches(s.Labels) {
			return false
		}
		found = true
	}
	return found
}

// Denied counts the items of a batch that deny rules have dropped.
type Denied struct{ Floats, Histograms, Exemplars int }

// denial is the part of a Batch that applies the deny rules.
type denial struct {
	rules   *deny.Set // Nil if no rule applies to the batch.
	curRule int       // 1 + the index of the rule that denies the current series, or 0.
	byRule  []int     // Dropped samples, parallel to ForSamples.
	counted []*deny.Active
}

// IgnoreDenyRules exempts the series that are selected from now on from the deny rules.
func (b *Batch) IgnoreDenyRules() { b.denial.rules, b.denial.curRule = nil, 0 }

// Denied reports whether a deny rule drops the samples of the current series.
func (b *Batch) Denied() bool { return b.denial.curRule != 0 }

func (d *denial) begin(rules *deny.Set) {
	if len(rules.ForSamples) > 0 {
		d.rules, d.counted = rules, rules.ForSamples
	}
}

// selectKnown matches a series only once for each set of rules, because most requests select known
// series without reading their labels.
func (d *denial) selectKnown(s *seriestable.Series) {
	rule, ok := s.DenyVerdict(d.rules.Generation)
	if !ok {
		rule = d.rules.MatchSeries(s.Labels) + 1
		s.SetDenyVerdict(d.rules.Generation, rule)
	}
	d.curRule = rule
}

// countSample counts a sample of the current series for its rule.
func (d *denial) countSample() {
	if d.byRule == nil {
		d.byRule = make([]int, len(d.counted))
	}
	d.byRule[d.curRule-1]++
}

// publish adds the counts to the metrics of the rules.
func (d *denial) publish() {
	for i, n := range d.byRule {
		if n > 0 {
			d.counted[i].Count(n)
		}
	}
}

// dropDenied drops a sample of the current series.
func (b *Batch) dropDenied(x storage.Sample) {
	b.denial.countSample()
	if x.H == nil && x.FH == nil {
		b.out.Denied.Floats++
	} else {
		b.out.Denied.Histograms++
	}
}
