// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

const (
	// failoverTime is the longest time without a leader after which rules continue as if nothing had happened.
	failoverTime = time.Minute
	// clockSkew is how far the clock of the last leader may have been ahead.
	clockSkew = 20 * time.Second
)

// resume gives the groups, which do not run yet, the state that the last leader has left. After an outage it does with
// alerts what Prometheus does after a restart, and nothing is evaluated before the targets have been scraped again: else
// alerts would end for lack of data.
func (t *term) resume(now time.Time) {
	left := t.ruler.opts.State.Values(alertsPrefix)
	positions := t.positions()
	down := outageSince(positions, now)
	if t.alone || !down.IsZero() {
		t.from = now.Add(t.firstScrapes())
	}
	if !down.IsZero() {
		t.logger.Info("No rule was evaluated for a while, waiting for the first scrapes", "since", down, "until", t.from)
	}
	foreign := len(positions) == 0 && t.foreignAlerts(now)
	groups := t.rules.RuleGroups()
	renamed := leftByRule(left, groups)
	for _, g := range groups {
		key := keyOf(g)
		p, known := positions[key]
		s := t.stateOf(g)
		// What came due before the first scrapes on an island is not made up for: on old data it may fire what has ended elsewhere.
		s.last, s.behind = p.Slot, known && down.IsZero() && !t.alone
		s.foreign = foreign
		ahead := time.Duration(0)
		if s.last.After(now.Add(g.Interval() + clockSkew)) {
			ahead = s.last.Sub(now)
			s.last = now
		}
		for i, id := range ruleIDs(g) {
			rule, ok := g.Rules()[i].(*rules.AlertingRule)
			if ok && foreign {
				rule.SetRestored(false) // so that its first evaluation does not write over what there is to restore
			}
			value := left[alertsKey(key, id)]
			if !known {
				value = renamed[id]
			}
			if !ok || value == nil {
				continue
			}
			rule.SetEvaluationTimestamp(p.Slot)
			if err := t.resumeAlerts(rule, value, ahead, down, now); err != nil {
				t.ruler.metrics.failures.Inc()
				t.logger.Error("Alerts of a rule begin anew", "alertname", rule.Name(), "group", g.Name(), "file", g.File(), "err", err)
			}
		}
	}
}

// firstScrapes is how long the targets may need to be scraped.
func (t *term) firstScrapes() time.Duration {
	return time.Duration(t.plan.Load().conf.GlobalConfig.ScrapeInterval)
}

// foreignAlerts tells whether a Prometheus has left alerts, whose data this cluster has taken over.
func (t *term) foreignAlerts(now time.Time) bool {
	q, err := t.ruler.opts.Source.Querier(now.Add(-t.ruler.opts.OutageTolerance).UnixMilli(), now.UnixMilli())
	if err != nil {
		return false
	}
	defer q.Close()
	return q.Select(t.ctx, false, nil, labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, "ALERTS_FOR_STATE")).Next()
}

// positions are those of all groups that have been evaluated, by key.
func (t *term) positions() map[string]position {
	out := map[string]position{}
	for name, value := range t.ruler.opts.State.Values(groupPrefix) {
		var p position
		if err := json.Unmarshal(value, &p); err != nil {
			t.ruler.metrics.failures.Inc()
			t.logger.Error("Position of a rule group is unreadable", "group", name, "err", err)
		}
		out[name[len(groupPrefix):]] = p
	}
	return out
}

// outageSince returns since when no group was evaluated, if that is longer than a change of the leader takes. The group
// with the shortest interval tells how long that is: one with a long interval misses nothing in a long outage.
func outageSince(positions map[string]position, now time.Time) time.Time {
	var newest time.Time
	shortest := time.Duration(0)
	for _, p := range positions {
		if shortest == 0 || p.Interval < shortest {
			shortest = p.Interval
		}
		if p.Slot.After(newest) {
			newest = p.Slot
		}
	}
	if newest.IsZero() || now.Sub(newest) <= shortest+failoverTime {
		return time.Time{}
	}
	return newest
}

// leftByRule finds the alerts of groups that are not there any more by the id of the rule: a group may have been renamed.
func leftByRule(left map[string][]byte, groups []*rules.Group) map[string][]byte {
	there := map[string]bool{}
	for _, g := range groups {
		there[keyOf(g)] = true
	}
	out := map[string][]byte{}
	for key, value := range left {
		if group, rule := splitAlertsKey(key); !there[group] {
			out[rule] = value
		}
	}
	return out
}

// resumeAlerts puts saved alerts into a rule that has not been evaluated. They were not sent in this term: the next
// evaluation sends them, also the ends of those that are over.
func (t *term) resumeAlerts(rule *rules.AlertingRule, value []byte, ahead time.Duration, down, now time.Time) error {
	alerts, err := decodeAlerts(value)
	if err != nil {
		return fmt.Errorf("decode alerts: %w", err)
	}
	active, err := prompatch.ActiveAlerts(rule)
	if err != nil {
		return err
	}
	for _, a := range alerts {
		setBack(a, ahead)
		if down.IsZero() || t.afterOutage(rule, a, down, now) {
			active[a.Labels.Hash()] = a
			t.ruler.metrics.restored.Inc()
		}
	}
	return nil
}

// setBack moves an alert in time, so that it is as old as before.
func setBack(a *rules.Alert, by time.Duration) {
	for _, at := range []*time.Time{&a.ActiveAt, &a.FiredAt, &a.ResolvedAt, &a.LastSentAt, &a.ValidUntil, &a.KeepFiringSince} {
		if !at.IsZero() {
			*at = at.Add(-by)
		}
	}
}

// afterOutage tells whether an alert goes on after an outage, by the rules of rules.Group.RestoreForState: the time that
// nothing was evaluated does not count for what is pending, and nothing fires within the grace period.
func (t *term) afterOutage(rule *rules.AlertingRule, a *rules.Alert, down, now time.Time) bool {
	o := t.ruler.opts
	if now.Sub(down) > o.OutageTolerance {
		return false
	}
	if a.State != rules.StatePending {
		return true
	}
	if rule.HoldDuration() < o.ForGracePeriod {
		return false
	}
	remaining := max(rule.HoldDuration()-down.Sub(a.ActiveAt), o.ForGracePeriod)
	a.ActiveAt = now.Add(remaining - rule.HoldDuration())
	return true
}
