// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"cmp"
	"context"
	"time"

	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

// This file leaves the paused rules out of evaluations, and marks the compared ones. pushed.go
// chooses both.

// pausedRules describes the rules of a group that an evaluation has paused.
type pausedRules struct {
	group *rules.Group
	rules map[rules.Rule]bool
	// dueAt is when they run for that evaluation's slot, or zero if the next slot comes first.
	dueAt time.Time
}

// recentReaders returns nil unless pushed series are affected by a recent outage.
func (t *term) recentReaders() (*pushedReaders, outage) {
	pushes := t.ruler.opts.Pushes
	if !pushes.HasPushedSeries() && time.Since(t.began) > pauseTime {
		return nil, outage{}
	}
	o, found := t.recentOutage()
	mayBeForgotten := o.To.Sub(o.From) > seriesLifetime/2
	if !found || !pushes.HasPushedSeries() && !mayBeForgotten {
		t.pushed.Store(nil)
		return nil, outage{}
	}
	p, groups := t.pushed.Load(), t.ruleGroups.Load()
	if p == nil || p.groups != groups || !p.since.Equal(o.From) {
		next := newPushedReaders(t, t.currentGraph(), o.From, mayBeForgotten, p)
		t.pushed.CompareAndSwap(p, next) // Concurrent groups must share their estimates.
		p = cmp.Or(t.pushed.Load(), next)
	}
	return p, o
}

// pauseRules chooses the rules that an evaluation compares, and those that it skips, which include
// the waiting ones. If the slot was evaluated before, only the rules that were paused then may run.
func (t *term) pauseRules(ctx context.Context, e *evaluation) {
	s, g := e.state, e.state.group
	previous := s.paused.Load()
	pushed, o := t.recentReaders()
	if pushed == nil && previous == nil && len(e.waiting) == 0 {
		return
	}
	e.readers, e.outage, e.stall = pushed, o, stallDuring(o)
	paused := &pausedRules{group: g, rules: map[rules.Rule]bool{}}
	pauses, until := pushed != nil && e.stall.pausedResults, o.To.Add(pauseTime)
	if !o.To.IsZero() && until.Before(e.slot.Add(g.Interval())) {
		paused.dueAt = until
	}
	// A group with a long interval must not lose its slot.
	mayAwaitInputs := pushed != nil && e.slot.Before(until) && e.slot.Add(g.Interval()).Sub(until) <= pauseTime/2
	e.skipped, e.compared = map[rules.Rule]bool{}, map[comparedRule][]rules.Rule{}
	for _, rule := range g.Rules() {
		if t.IslandMode && pushed != nil {
			pushed.resumeIfScraped(ctx, rule)
		}
		switch {
		case e.waiting[rule], s.isDue(e.slot) && !previous.rules[rule]:
			e.skipped[rule] = true
		case pauses && pushed.pauses(rule):
			e.skipped[rule], paused.rules[rule] = true, true
			rule.SetHealth(rules.HealthGood)
			rule.SetLastError(nil)
		case mayAwaitInputs && pushed.pauses(rule) && pushed.precedesInputs(rule, until, map[rules.Rule]bool{}):
			e.skipped[rule] = true
		case pushed == nil || !pushed.compares(rule):
		case pushed.awaitsEstimates(rule, e):
			e.skipped[rule] = true
		default:
			id := comparedRuleOf(rules.NewRuleDetail(rule))
			e.compared[id] = append(e.compared[id], rule)
		}
	}
	e.results.skip(e.skipped)
	if len(paused.rules) == 0 {
		paused = nil
	}
	s.paused.Store(paused)
	switch {
	case previous == nil && paused != nil:
		t.logger.Warn("Holding rules on series from remote write or OTLP until 30 seconds after the outage",
			"group", g.Name(), "file", g.File(), "rules", len(paused.rules), "since", pushed.since.UTC())
	case previous != nil && paused == nil:
		t.logger.Info("Resuming the paused rules", "group", g.Name(), "file", g.File())
	}
	if pushed != nil && !o.To.IsZero() {
		t.recheckAlerts(ctx, e)
	}
}

// isDue reports whether the paused rules have yet to run for a slot that the others have evaluated.
func (s *groupState) isDue(slot time.Time) bool {
	p := s.paused.Load()
	return p != nil && p.group == s.group && !p.dueAt.IsZero() && s.last.Equal(slot)
}

// isPaused reports whether the latest evaluation has paused a rule. Safe for concurrent use.
func (s *groupState) isPaused(rule rules.Rule) bool {
	p := s.paused.Load()
	return p != nil && p.rules[rule]
}

// skippingController makes Prometheus omit evaluation.skipped, and run each compared alerting rule
// on its own. See undecidedAlerts.putBack.
type skippingController struct {
	rules.RuleConcurrencyController
}

// SplitGroupIntoBatches implements rules.RuleConcurrencyController.
func (c skippingController) SplitGroupIntoBatches(ctx context.Context, g *rules.Group) []rules.ConcurrentRules {
	batches := c.RuleConcurrencyController.SplitGroupIntoBatches(ctx, g)
	e := ctx.Value(evaluationKey{}).(*evaluation)
	if len(e.skipped) == 0 && len(e.compared) == 0 {
		return batches
	}
	if len(batches) == 0 { // This stands for all rules, one by one.
		for i := range g.Rules() {
			batches = append(batches, rules.ConcurrentRules{i})
		}
	}
	var split []rules.ConcurrentRules
	for _, batch := range batches {
		var together rules.ConcurrentRules
		for _, i := range batch {
			rule := g.Rules()[i]
			_, isAlert := rule.(*rules.AlertingRule)
			switch {
			case e.skipped[rule]:
			case isAlert && e.readers != nil && e.readers.compares(rule):
				split = append(split, rules.ConcurrentRules{i})
			default:
				together = append(together, i)
			}
		}
		split = append(split, together) // Even if it is empty, because no batch at all stands for all rules.
	}
	return split
}

// listPaused returns the rules that were paused or have waited in their latest evaluation. t may be
// nil.
func (t *term) listPaused() map[rulestore.HeldRule]rulestore.Hold {
	if t == nil {
		return nil
	}
	all := map[rulestore.HeldRule]rulestore.Hold{}
	add := func(g *rules.Group, held map[rules.Rule]bool) {
		for rule := range held {
			id := rulestore.HeldRule{File: g.File(), Group: g.Name(), Name: rule.Name(), Query: rule.Query().String()}
			all[id] = rulestore.FullyHeld
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.groups {
		paused, waiting := s.paused.Load(), s.waiting.Load()
		if paused != nil {
			add(paused.group, paused.rules)
		}
		if waiting != nil {
			add(waiting.group, waiting.rules)
		}
	}
	return all
}
