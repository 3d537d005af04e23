// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// An island has true alerts about the targets that only it reaches, and false ones about those that
// it does not reach. Once it has rejoined, the leader's own evaluations tell them apart, as the next
// evaluations of one server of an HA pair would:
//
//   - An alert that the leader finds too continues from the island's start.
//   - An alert that the leader does not find, although it has the samples, is resolved.
//
// So an island's alert neither creates nor ends an alert of the leader, and the rules keep running.

// islandAlert is an alert of a former island that the leader has not decided on yet.
type islandAlert struct {
	*rules.Alert
	node    string
	ended   time.Time // When the node left island mode.
	fetched time.Time // When the leader learned of that.
	sent    bool      // Whether an Alertmanager may have received the alert.
}

// islandAlerts holds the undecided alerts of a leader's term. The zero value is ready to use. Safe for
// concurrent use.
type islandAlerts struct {
	mu     sync.Mutex                        // Protects byRule.
	byRule map[string]map[uint64]islandAlert // By alertsID and label hash.
}

// add adds the alerts of a report. Of two versions of an alert, it keeps the one that began first.
func (x *islandAlerts) add(node string, report protocol.IslandAlerts) error {
	now := time.Now()
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.byRule == nil {
		x.byRule = map[string]map[uint64]islandAlert{}
	}
	for id, value := range report.Alerts {
		alerts, err := decodeAlerts(value)
		if err != nil {
			return fmt.Errorf("decode alerts: %w", err)
		}
		if x.byRule[id] == nil {
			x.byRule[id] = map[uint64]islandAlert{}
		}
		for _, a := range alerts {
			sent := a.State != rules.StatePending && !a.FiredAt.After(report.LastSent)
			other, known := x.byRule[id][a.Labels.Hash()]
			if known && compareAlerts(other.Alert, a) < 0 {
				a = other.Alert
			}
			x.byRule[id][a.Labels.Hash()] = islandAlert{a, node, report.Ended, now, sent || other.sent}
		}
	}
	return nil
}

// empty reports whether there are no undecided alerts.
func (x *islandAlerts) empty() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.byRule) == 0
}

// contradict reports whether a resolution of the leader is older than a notification of an island.
// Prometheus repeats a resolution for 15 minutes, which would end the island's alert.
func (x *islandAlerts) contradict(of []alertingRule, a *rules.Alert) bool {
	if a.ResolvedAt.IsZero() {
		return false
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	return slices.ContainsFunc(of, func(rule alertingRule) bool {
		other := x.byRule[rule.alertsID][a.Labels.Hash()]
		return other.sent && other.State == rules.StateFiring && a.ResolvedAt.Before(other.ended)
	})
}

// evidence describes the samples that an evaluation of the leader has seen.
type evidence struct {
	slot     time.Time
	lifetime time.Duration // See term.alertLifetime.
	sampled  time.Time     // The slot minus the query offset.
	// scrapeRound is the time in which every target with the global settings is scraped once.
	scrapeRound time.Duration
	// merged lists the live nodes if all of their samples of island mode have been merged.
	merged []string
}

// roundsSince returns the number of scrape rounds after t that the evaluation has seen.
func (e evidence) roundsSince(t time.Time) int { return int(e.sampled.Sub(t) / e.scrapeRound) }

// decide compares the islands' alerts with those of a rule that has just been evaluated. It returns
// the notifications to send, and whether it has changed an alert of the rule.
func (x *islandAlerts) decide(rule alertingRule, e evidence) (send []*rules.Alert, changed bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	undecided := x.byRule[rule.alertsID]
	maps.DeleteFunc(undecided, func(_ uint64, a islandAlert) bool { return e.slot.Sub(a.fetched) > e.lifetime })
	if len(undecided) == 0 {
		delete(x.byRule, rule.alertsID)
		return nil, false
	}
	resolved := map[uint64]bool{} // Whether the rule itself sends the resolution.
	rule.ForEachActiveAlert(func(own *rules.Alert) {
		other, known := undecided[own.Labels.Hash()]
		if !known {
			return
		}
		if own.State == rules.StateInactive {
			resolved[own.Labels.Hash()] = other.isResolvedBy(own)
			return
		}
		continues := other.isContinuedBy(own)
		if continues && !other.sent && e.roundsSince(other.fetched) < 1 {
			return // The island's own samples must not page for an alert that it has held back.
		}
		delete(undecided, own.Labels.Hash())
		if !continues {
			return
		}
		own.ActiveAt, changed = other.ActiveAt, true
		if e.slot.Sub(own.ActiveAt) >= rule.HoldDuration() {
			own.State, own.FiredAt = rules.StateFiring, e.slot
			if other.State == rules.StateFiring {
				own.FiredAt = other.FiredAt
			}
			own.LastSentAt, own.ValidUntil = e.slot, time.Now().Add(e.lifetime)
			send = append(send, new(*own))
		}
	})
	for hash, a := range undecided {
		rounds := e.roundsSince(a.fetched)
		isOver := rounds >= 1 && slices.Contains(e.merged, a.node)
		if isOver && a.sent && !resolved[hash] {
			if a.State != rules.StateInactive {
				a.ResolvedAt = e.slot
			}
			send = append(send, a.Alert)
		}
		// Two scrapes suffice for a rate. During a slow merge, a later alert must not skip its "for".
		if isOver || !a.sent && rounds >= 2 {
			delete(undecided, hash)
		}
	}
	return send, changed
}

// isResolvedBy reports whether a resolved alert of the leader also ends a. Otherwise a was still
// firing after that resolution.
func (a islandAlert) isResolvedBy(own *rules.Alert) bool {
	return a.State == rules.StateInactive || !own.ResolvedAt.Before(a.ended)
}

// isContinuedBy reports whether an alert of the leader is to take over the start of a. An alert that
// the leader already had during the outage keeps its own start, unless that would let a expire.
func (a islandAlert) isContinuedBy(own *rules.Alert) bool {
	beganEarlier := a.State != rules.StateInactive && a.ActiveAt.Before(own.ActiveAt)
	beganWithReturn := own.ActiveAt.After(a.ended.Add(-rejoinTime))
	return own.State == rules.StatePending && beganEarlier && (a.sent || beganWithReturn)
}

func (t *term) mergePending() bool { return t.ruler.cluster.MergePending() }

// evidenceFor must be called before g is evaluated at slot. It returns nil if no alert is undecided.
func (t *term) evidenceFor(g *rules.Group, slot time.Time) *evidence {
	if t.islandAlerts.empty() {
		return nil
	}
	global := t.config.Load().conf.GlobalConfig
	e := &evidence{
		slot: slot, sampled: slot.Add(-g.QueryOffset()), lifetime: t.alertLifetime(g),
		scrapeRound: time.Duration(global.ScrapeInterval + global.ScrapeTimeout),
	}
	if t.mergePending() {
		return e
	}
	for _, m := range t.ruler.opts.Peers.Roster.Members() {
		e.merged = append(e.merged, m.ID)
	}
	return e
}

// decideIslandAlerts continues or resolves the islands' alerts of a group that has just been
// evaluated. Like term.send, it commits the alerts first, but sends them in any case.
func (t *term) decideIslandAlerts(ctx context.Context, s *groupState, e evidence) {
	var changes kv.Changes
	notifications := map[string][]*rules.Alert{} // By expression.
	for expr, sameExpr := range s.alerts {
		for _, rule := range sameExpr {
			if !committed(rule.LastError()) || s.isPaused(rule.AlertingRule) {
				continue
			}
			send, changed := t.islandAlerts.decide(rule, e)
			notifications[expr] = append(notifications[expr], send...)
			if changed {
				storedAlerts.Set(&changes, rule.alertsID, encodeAlerts(rule.ForEachActiveAlert, nil))
			}
		}
	}
	if !changes.Empty() {
		if err := t.put(ctx, changes); err != nil && ctx.Err() == nil {
			t.logger.Warn("Cannot commit the alerts that continue from island mode, will retry at the next evaluation",
				"group", s.group.Name(), "file", s.group.File(), "err", err)
		}
	}
	for expr, alerts := range notifications {
		rules.SendAlerts(t.notifier, t.config.Load().externalURL.String())(ctx, expr, alerts...)
	}
}
