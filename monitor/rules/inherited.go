// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/timestamp"
	"github.com/prometheus/prometheus/rules"
)

// Prometheus writes stale markers with a rule's results, but not for the series that the group has
// inherited from an earlier leader. term.finish marks those after the last rule. This file marks
// them sooner if a later rule reads them.

// loadInherited prepares for markInheritedLocked. It must be called before the first rule.
func (c *committer) loadInherited() {
	s := c.state
	if !s.inheritedLoaded {
		s.inherited, s.inheritedLoaded = seriesIndex{}, true
		for _, ls := range c.term.ruler.opts.State.Owned(ownerName(s.key), c.sampleTime()) {
			s.inherited.add(ls)
		}
	}
	if len(s.inherited) > 0 {
		for _, rule := range s.group.Rules() {
			c.previous = append(c.previous, rule.GetEvaluationTimestamp())
		}
	}
}

// sampleTime returns the timestamp of the evaluation's samples.
func (c *committer) sampleTime() int64 {
	return timestamp.FromTime(c.slot.Add(-c.state.group.QueryOffset()))
}

// markInheritedLocked adds stale markers to the batch for the inherited series that the selector
// matches and that their rules no longer return.
func (c *committer) markInheritedLocked(selector labels.Selector) {
	for ls := range c.state.inherited.matching(selector) {
		if c.writersSucceeded(ls) {
			c.state.inherited.remove(ls)
			b := c.batchLocked()
			b.series.add(ls)
			b.samples++
			markStale(b.appender, ls, c.sampleTime())
		}
	}
}

// writersSucceeded reports whether the group has rules that may write the series, and all of them
// have succeeded in this evaluation.
func (c *committer) writersSucceeded(ls labels.Labels) bool {
	found := false
	metric, name := ls.Get(model.MetricNameLabel), ruleOf(ls)
	for i, rule := range c.state.group.Rules() {
		named := rule.Name() == name || rule.Name() == metric // A recording rule may be named ALERTS.
		if !named || !hasConstantLabelsOf(ls, rule) {
			continue
		}
		// Prometheus sets the timestamp after the rule has appended its results or failed.
		finished := !rule.GetEvaluationTimestamp().Equal(c.previous[i])
		if !finished || !committed(rule.LastError()) || !committed(c.failed[name]) {
			return false
		}
		found = true
	}
	return found
}

// hasConstantLabelsOf reports whether ls has the labels that the rule sets on all of its series.
func hasConstantLabelsOf(ls labels.Labels, rule rules.Rule) bool {
	has := true
	rule.Labels().Range(func(l labels.Label) {
		overridden := l.Name == model.MetricNameLabel || l.Name == labels.AlertName || l.Name == "alertstate"
		if !overridden && !strings.Contains(l.Value, "{{") && ls.Get(l.Name) != l.Value {
			has = false
		}
	})
	return has
}
