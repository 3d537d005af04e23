// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"cmp"
	"fmt"
	"maps"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

const (
	// failoverTime is the longest time without a leader that does not count as an outage. The slots
	// missed during that time are evaluated late.
	failoverTime = time.Minute
	// clockSkew is how far the previous leader's clock may have been ahead of this node's.
	clockSkew = 20 * time.Second
	// discoveryDelay is how long service discovery takes to report its first targets.
	discoveryDelay = 5 * time.Second
)

// resume restores the state that the previous leader left into the groups, which must not be
// running yet. After an outage, it treats alerts as Prometheus does after a restart. Slots for which
// no node has scraped are not evaluated, because their old samples could fire alerts.
func (t *term) resume(now time.Time) {
	stored := map[string][]byte{} // By alertsID.
	for _, item := range storedAlerts.List(t.ruler.opts.State) {
		stored[item.ID] = item.Value
	}
	positions := t.positions()
	outageStart := outageSince(positions, cmp.Or(t.StalledAt, now))
	newest := newestSlot(positions)
	t.downtime = t.findDowntime(positions, now)
	lacksSamples := !outageStart.IsZero() || t.downtime.after(newest) > 0 || t.IslandMode && !t.HasCurrentSamples
	if lacksSamples {
		t.notBefore = cmp.Or(t.downtime.To, now).Add(t.firstScrapeDelay()) // An election must not extend the wait.
	}
	if !outageStart.IsZero() {
		t.logger.Info("Rules were not evaluated during an outage, waiting for the first scrapes before resuming",
			"since", outageStart, "until", t.notBefore)
	}
	migrated := len(positions) == 0 && t.hasMigratedAlerts(now)
	exists, _ := t.stateIDs()
	former := formerGroups(stored, positions, exists)
	t.resumed, t.resolvedAfter = map[string]bool{}, t.oldestValidResolution()
	for _, g := range t.rules.RuleGroups() {
		key := t.stateKey(groupKey(g))
		p, known := positions[key]
		// Another node may have evaluated the rules more recently, under another name or key.
		sources, own := map[string]string{}, p.Slot
		for _, id := range ruleIDs(g) {
			if other, ok := former[id]; ok && !own.After(positions[other].Slot) {
				sources[id], p = other, positions[other]
			}
		}
		t.resumed[groupKey(g)] = !p.Slot.IsZero()
		s := t.stateOf(g)
		unscraped := t.downtime.after(p.Slot)
		s.last, s.behind = p.Slot, known && !lacksSamples && unscraped == 0
		if latest := g.EvalTimestamp(now.UnixNano()); p.Slot.IsZero() && !lacksSamples && missedInFailover(latest, newest, now) {
			s.last, s.behind = latest.Add(-g.Interval()), true // The group's very first slot.
		}
		// An island may have been cut off from a cluster that has resolved the alerts.
		s.resends = lacksSamples && !t.IslandMode && now.Sub(p.Slot) <= t.alertLifetime(g)
		s.migrated, s.renewedAt = migrated, p.Slot
		ahead := time.Duration(0)
		if s.last.After(now.Add(g.Interval() + clockSkew)) {
			ahead = s.last.Sub(now)
			s.last = now
		}
		for i, id := range ruleIDs(g) {
			rule, ok := g.Rules()[i].(*rules.AlertingRule)
			if ok && migrated {
				rule.SetRestored(false) // Keeps the first evaluation from overwriting ALERTS_FOR_STATE.
			}
			value := stored[alertsID(cmp.Or(sources[id], key), id)]
			if !ok || value == nil {
				continue
			}
			rule.SetEvaluationTimestamp(p.Slot)
			if err := t.restoreAlerts(rule, value, ahead, unscraped, outageStart, now); err != nil {
				t.ruler.metrics.failures.Inc()
				t.logger.Error("Cannot restore the alerts of a rule from the previous leader; they start over",
					"alertname", rule.Name(), "group", g.Name(), "file", g.File(), "err", err)
			}
		}
	}
}

// oldestValidResolution returns the time before which this term must not repeat resolutions, or the
// zero time. Like a restarted Prometheus, a leader forgets those from before an outage,
// because an island whose state it lacks may have fired the alert again. An island keeps them for
// MergeStates, and sends none. See islandWithholds.
func (t *term) oldestValidResolution() time.Time {
	o, followsOutage := t.recentOutage()
	if t.IslandMode || !followsOutage {
		return time.Time{}
	}
	return o.From.Add(heartbeatInterval)
}

// awaitsScrapes reports whether g skips a slot because it precedes the first scrapes of the term. A
// leader does not skip one if the next is more than pauseTime away from the outage.
func (t *term) awaitsScrapes(g *rules.Group, s *groupState, slot time.Time) bool {
	wait := cmp.Or(s.notBefore, t.notBefore).Sub(slot)
	clockMovedBack := wait > t.firstScrapeDelay()+g.Interval()+clockSkew
	nextIsTooLate := !t.IslandMode && slot.After(t.began) && slot.Add(g.Interval()).Sub(t.began) > pauseTime
	return wait > 0 && !clockMovedBack && !nextIsTooLate
}

// firstScrapeDelay returns how long it may take until all targets have been scraped once.
func (t *term) firstScrapeDelay() time.Duration {
	global := t.config.Load().conf.GlobalConfig
	interval := time.Duration(global.ScrapeInterval)
	if t.IslandMode { // A new island runs its late scrapes at once.
		return min(interval, discoveryDelay+time.Duration(global.ScrapeTimeout))
	}
	return interval
}

// missedInFailover reports whether a slot lies in the failover that followed the newest evaluation of
// any group.
func missedInFailover(slot, newest, now time.Time) bool {
	return !newest.IsZero() && slot.After(newest) && now.Sub(slot) < failoverTime
}

// newestSlot returns the time of the latest evaluation of any group, or the zero time.
func newestSlot(positions map[string]position) (newest time.Time) {
	for _, p := range positions {
		if p.Slot.After(newest) {
			newest = p.Slot
		}
	}
	return newest
}

// hasMigratedAlerts reports whether the storage has recent ALERTS_FOR_STATE series. If the cluster
// has never evaluated a rule, they come from a Prometheus server whose data was migrated.
func (t *term) hasMigratedAlerts(now time.Time) bool {
	q, err := t.ruler.opts.LocalSource.Querier(now.Add(-t.ruler.opts.OutageTolerance).UnixMilli(), now.UnixMilli())
	if err != nil {
		return false
	}
	defer q.Close()
	return q.Select(t.ctx, false, nil, labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, "ALERTS_FOR_STATE")).Next()
}

// positions returns the positions of all groups that have been evaluated, by group key.
func (t *term) positions() map[string]position {
	out := map[string]position{}
	for _, item := range groupPositions.List(t.ruler.opts.State) {
		if item.Err != nil {
			t.ruler.metrics.failures.Inc()
			t.logger.Error("Cannot decode the stored position of a rule group", "group", ownerName(item.ID), "err", item.Err)
		}
		out[item.ID] = item.Value
	}
	return out
}

// outageSince returns the time of the latest evaluation of any group if it is too long ago for a
// leader failover, and the zero time otherwise. The threshold depends on the shortest interval,
// because a group with a long interval may miss nothing even in a long outage.
func outageSince(positions map[string]position, now time.Time) time.Time {
	newest := newestSlot(positions)
	if newest.IsZero() || now.Sub(newest) <= shortestInterval(positions)+failoverTime {
		return time.Time{}
	}
	return newest
}

func shortestInterval(positions map[string]position) (shortest time.Duration) {
	for _, p := range positions {
		if shortest == 0 || p.Interval < shortest {
			shortest = p.Interval
		}
	}
	return shortest
}

// formerGroups returns, by rule ID, the key of the group that has last stored alerts of the rule,
// among the groups that this node does not have.
func formerGroups(stored map[string][]byte, positions map[string]position, exists map[string]bool) map[string]string {
	out := map[string]string{}
	for key := range stored {
		group, rule := splitAlertsID(key)
		if !exists[group] && !positions[out[rule]].Slot.After(positions[group].Slot) {
			out[rule] = group
		}
	}
	return out
}

// restoreAlerts adds the stored alerts in value to a rule that has not been evaluated yet. They
// count as not yet sent, so the next evaluation sends all of them, including resolved ones. The
// time unscraped does not count toward "for".
func (t *term) restoreAlerts(rule *rules.AlertingRule, value []byte, ahead, unscraped time.Duration, outageStart, now time.Time) error {
	alerts, err := decodeAlerts(value)
	if err != nil {
		return fmt.Errorf("decode alerts: %w", err)
	}
	restored := map[uint64]*rules.Alert{}
	for _, a := range alerts {
		shiftBack(a, ahead)
		if a.State == rules.StateInactive && a.ResolvedAt.Before(t.resolvedAfter) {
			continue
		}
		if outageStart.IsZero() && a.State == rules.StatePending {
			a.ActiveAt = a.ActiveAt.Add(unscraped)
		}
		if outageStart.IsZero() || t.adjustForOutage(rule, a, outageStart, now) {
			restored[a.Labels.Hash()] = a
		}
	}
	return prompatch.UpdateAlerts(rule, func(active map[uint64]*rules.Alert) {
		maps.Copy(active, restored)
		t.ruler.metrics.restored.Add(float64(len(restored)))
	})
}

// shiftBack moves all timestamps of an alert back, so that its age survives a clock correction.
func shiftBack(a *rules.Alert, by time.Duration) {
	for _, at := range []*time.Time{&a.ActiveAt, &a.FiredAt, &a.ResolvedAt, &a.LastSentAt, &a.ValidUntil, &a.KeepFiringSince} {
		if !at.IsZero() {
			*at = at.Add(-by)
		}
	}
}

// adjustForOutage reports whether an alert survives an outage, and adjusts it like
// rules.Group.RestoreForState: the outage does not count toward the "for" duration of a pending
// alert, and no pending alert fires within the grace period.
func (t *term) adjustForOutage(rule *rules.AlertingRule, a *rules.Alert, outageStart, now time.Time) bool {
	o := t.ruler.opts
	if now.Sub(outageStart) > o.OutageTolerance {
		return false
	}
	if a.State != rules.StatePending {
		return true
	}
	if rule.HoldDuration() < o.ForGracePeriod {
		return false
	}
	remaining := max(rule.HoldDuration()-outageStart.Sub(a.ActiveAt), o.ForGracePeriod)
	a.ActiveAt = now.Add(remaining - rule.HoldDuration())
	return true
}
