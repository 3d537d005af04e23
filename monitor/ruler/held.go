// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/rules/pushgap"
	"github.com/deucaliondb/deucalion/internal/rules/rulegroups"
	"github.com/deucaliondb/deucalion/monitor/internal/hold"
)

// Package hold decides which results of a rule are held after an outage. This file carries that out.
// Prometheus gets only the valid results, so it ends the others. Their alerts are then put back, and
// their stale markers are dropped. An error would be simpler, but would count as a failed evaluation.

// holder provides the hold of a term. The zero value is ready to use. Safe for concurrent use.
type holder struct {
	groups atomic.Pointer[[]*rules.Group] // The rule manager's lock is not available to an evaluation.
	active atomic.Bool                    // Whether hold is set.

	mu        sync.Mutex // Protects the fields below.
	hold      *hold.Hold
	described *[]*rules.Group // The groups that hold knows.
}

// heldEvaluation is the part of an evaluation that exists only while pushed series may be behind.
type heldEvaluation struct {
	hold  *hold.Hold
	gap   pushgap.Gap
	owned func() map[string][]labels.Labels // The group's series, by the names of their rules.

	mu      sync.Mutex // Protects the fields below.
	extents map[rulegroups.HeldRule]rulegroups.Hold
	series  map[uint64]bool // The label hashes of the series that must not be written.
	alerts  map[*rules.AlertingRule]map[uint64]rules.Alert
}

// beginHold returns nil unless rules may be held in an evaluation.
func (t *term) beginHold(e *evaluation) *heldEvaluation {
	pushes := t.ruler.opts.Pushes
	var gap pushgap.Gap
	open := pushes != nil && pushes.HasPushedSeries()
	if open {
		gap, open = pushgap.At(pushes, time.Now(), t.islandMode)
	}
	x := &t.holder
	if !open && !x.active.Load() || open && !e.slot.After(gap.Since) {
		return nil
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.active.Store(open)
	if !open {
		x.hold, x.described = nil, nil
		return nil
	}
	if !x.hold.Covers(gap) {
		x.hold, x.described = hold.New(pushes, gap), nil
	}
	if groups := x.groups.Load(); groups != x.described {
		x.hold.SetRules(t.describeRules(*groups))
		x.described = groups
	}
	return &heldEvaluation{
		hold: x.hold, gap: gap, extents: map[rulegroups.HeldRule]rulegroups.Hold{},
		series: map[uint64]bool{}, alerts: map[*rules.AlertingRule]map[uint64]rules.Alert{},
		owned: sync.OnceValue(func() map[string][]labels.Labels { return t.ownedByRule(e.state.key, e.results.sampleTime()) }),
	}
}

func (t *term) ownedByRule(key string, before int64) map[string][]labels.Labels {
	owned := map[string][]labels.Labels{}
	for _, ls := range t.ruler.opts.State.Owned(ownerName(key), before) {
		owned[ruleOf(ls)] = append(owned[ruleOf(ls)], ls)
	}
	return owned
}

func (t *term) describeRules(groups []*rules.Group) (all []hold.Rule) {
	for _, g := range groups {
		key := t.stateKey(groupKey(g))
		for _, rule := range g.Rules() {
			var access groupAccess
			selectors := selectorsOf(rule.Query())
			access.add(rule, selectors)
			all = append(all, hold.Rule{
				ID: holdID(key, rule), Interval: g.Interval(), Reads: selectors,
				MayWrite: func(selector labels.Selector) bool {
					return slices.ContainsFunc(access.writes, func(p seriesPattern) bool { return !slices.ContainsFunc(selector, p.contradicts) })
				},
				Results: func(before int64) []labels.Labels {
					return slices.DeleteFunc(t.ruler.opts.State.Owned(ownerName(key), before), func(ls labels.Labels) bool { return !mayWrite(rule, ls) })
				},
			})
		}
	}
	return all
}

func holdID(groupKey string, rule rules.Rule) string {
	return alertsID(groupKey, rule.Name()+rule.Labels().String()+rule.Query().String())
}

func mayWrite(rule rules.Rule, ls labels.Labels) bool {
	return ruleOf(ls) == rule.Name() && hasConstantLabelsOf(ls, rule)
}

// queryRule returns the results of a rule's expression that are not held.
func (t *term) queryRule(ctx context.Context, e *evaluation, text string, at time.Time, pending promql.Vector) (promql.Vector, error) {
	h := e.results.held
	if h == nil {
		return t.runQuery(ctx, text, at, pending)
	}
	detail := rules.FromOriginContext(ctx)
	isAlert := detail.Kind == rules.KindAlerting
	// Rules that differ in none of these have the same results.
	same := slices.DeleteFunc(slices.Clone(e.state.group.Rules()), func(r rules.Rule) bool {
		_, alerts := r.(*rules.AlertingRule)
		return r.Name() != detail.Name || alerts != isAlert || !labels.Equal(r.Labels(), detail.Labels) || r.Query().String() != text
	})
	out, err := h.hold.Evaluate(hold.Request{
		Gap: h.gap, Expr: same[0].Query(), Alerting: isAlert, Slot: e.slot, Source: withPending(t.ruler.opts.Source, pending),
		Run: func(source storage.Queryable, rewind time.Duration) (promql.Vector, error) {
			return t.runQueryOn(ctx, source, text, at.Add(-rewind))
		},
	})
	if err != nil {
		return nil, err
	}
	series := h.keep(e.state.group, same, out)
	err = h.hold.SetHeldResults(ctx, h.gap, holdID(e.state.key, same[0]), at.UnixMilli(), series)
	return out.Valid, err
}

// keep notes the alerts and series of rules with the same results that must stay as they are, and
// returns those series by label hash.
func (h *heldEvaluation) keep(g *rules.Group, same []rules.Rule, out hold.Outcome) map[uint64]labels.Labels {
	if out.Extent == "" {
		return nil
	}
	rule, full := same[0], out.Extent == rulegroups.FullyHeld
	keyOf, held := resultKeys(rule), map[uint64]bool{}
	for _, x := range out.Held {
		held[keyOf(x.Metric)] = true
	}
	for _, x := range out.Valid {
		delete(held, keyOf(x.Metric)) // If the key is ambiguous, no valid alert may get lost.
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.extents[rulegroups.HeldRule{File: g.File(), Group: g.Name(), Name: rule.Name(), Query: rule.Query().String()}] = out.Extent
	for _, r := range same {
		if alerting, ok := r.(*rules.AlertingRule); ok && h.alerts[alerting] == nil {
			h.alerts[alerting] = map[uint64]rules.Alert{}
			for _, a := range alerting.ActiveAlerts() {
				if key := keyOf(a.Labels); full || held[key] {
					h.alerts[alerting][a.Labels.Hash()], held[key] = *a, true
				}
			}
		}
	}
	namesakes := slices.DeleteFunc(slices.Clone(g.Rules()), func(r rules.Rule) bool { return r.Name() != rule.Name() || slices.Contains(same, r) })
	series := map[uint64]labels.Labels{}
	for _, ls := range h.owned()[rule.Name()] {
		exclusive := !slices.ContainsFunc(namesakes, func(r rules.Rule) bool { return mayWrite(r, ls) })
		if mayWrite(rule, ls) && (full && exclusive || held[keyOf(ls)]) {
			series[ls.Hash()], h.series[ls.Hash()] = ls, true
		}
	}
	return series
}

// resultKeys returns a hash function that has the same value for an element of a rule's expression,
// and for the alert and the series that come from it.
func resultKeys(rule rules.Rule) func(labels.Labels) uint64 {
	ignored := []string{model.MetricNameLabel}
	if _, isAlert := rule.(*rules.AlertingRule); isAlert {
		ignored = append(ignored, labels.AlertName, alertStateLabel)
	}
	rule.Labels().Range(func(l labels.Label) { ignored = append(ignored, l.Name) })
	slices.Sort(ignored)
	var buf []byte
	return func(ls labels.Labels) (hash uint64) {
		hash, buf = ls.HashWithoutLabels(buf, ignored...)
		return hash
	}
}

// keeps reports whether a series must get neither a sample nor a stale marker. h may be nil.
func (h *heldEvaluation) keeps(ls labels.Labels) bool {
	if h == nil {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.series[ls.Hash()]
}

// restoreHeld undoes what Prometheus has just done to the held alerts of the rules with an expression.
// It removes them from the notification alerts, and adds the firing ones that are due to be resent.
func (t *term) restoreHeld(e *evaluation, expr string, alerts []*rules.Alert) []*rules.Alert {
	h := e.results.held
	if h == nil {
		return alerts
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	var resend []*rules.Alert
	for _, rule := range e.state.alerts[expr] {
		held := h.alerts[rule.AlertingRule]
		if len(held) == 0 {
			continue
		}
		alerts = slices.DeleteFunc(alerts, func(a *rules.Alert) bool { _, isHeld := held[a.Labels.Hash()]; return isHeld })
		for hash, a := range held {
			// An alert that Alertmanager has forgotten would page anew, although it may have ended.
			forgotten := e.state.expired && a.FiredAt.Before(t.began)
			if a.State == rules.StateFiring && !forgotten && a.LastSentAt.Add(t.ruler.opts.ResendDelay).Before(e.slot) {
				a.LastSentAt, a.ValidUntil = e.slot, e.slot.Add(t.alertLifetime(e.state.group))
				held[hash], resend = a, append(resend, &a)
			}
		}
		t.changeAlerts(rule.AlertingRule, func(active map[uint64]*rules.Alert) {
			for hash, a := range held {
				active[hash] = &a
			}
		})
	}
	return append(alerts, resend...)
}

func (t *term) changeAlerts(rule *rules.AlertingRule, change func(map[uint64]*rules.Alert)) {
	if err := prompatch.ChangeAlerts(rule, change); err != nil {
		t.ruler.metrics.failures.Inc()
		t.logger.Error("Cannot keep the alerts of a held rule; they start over", "alertname", rule.Name(), "err", err)
	}
}

// endHold publishes the held rules of a finished evaluation.
func (t *term) endHold(ctx context.Context, e *evaluation) {
	s, g, h := e.state, e.state.group, e.results.held
	var extents *map[rulegroups.HeldRule]rulegroups.Hold
	if h != nil && len(h.extents) > 0 {
		extents = &h.extents
		s.inheritedLoaded = false // Prometheus has forgotten the held series.
	}
	if ctx.Err() != nil { // The remaining rules may be held too.
		return
	}
	switch previous := s.held.Swap(extents); {
	case previous == nil && extents != nil:
		t.logger.Warn("Holding rules until the pushed series that they read are up to date",
			"group", g.Name(), "file", g.File(), "rules", len(*extents), "since", h.gap.From.UTC())
	case previous != nil && extents == nil:
		t.logger.Info("Rules are no longer held", "group", g.Name(), "file", g.File())
	}
}

// heldRules returns the rules that were held in their latest evaluation. t may be nil.
func (t *term) heldRules() map[rulegroups.HeldRule]rulegroups.Hold {
	if t == nil {
		return nil
	}
	all := map[rulegroups.HeldRule]rulegroups.Hold{}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.groups {
		if extents := s.held.Load(); extents != nil {
			maps.Copy(all, *extents)
		}
	}
	return all
}
