// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/prometheus/prometheus/rules"
)

// notification holds the alerts that an alerting rule is about to send to Alertmanagers.
type notification struct {
	rules []alertingRule // The rule, and any others in its group with the same expression.
	send  func()
}

// send implements rules.NotifyFunc. Prometheus calls it, then opens an appender with the same
// context. The alerts are held until the rule's batch is committed, so that the next leader knows
// every alert that Alertmanagers have received. They are sent even if the commit fails, because
// they may be about the cause of the failure, such as full disks.
func (t *term) send(ctx context.Context, expr string, alerts ...*rules.Alert) {
	e := ctx.Value(evaluationKey{}).(*evaluation)
	e.undecided.putBack()
	alerts = t.deferResolutions(e, expr, alerts)
	if t.IslandMode {
		alerts = slices.DeleteFunc(alerts, t.islandWithholds)
	}
	for _, a := range alerts {
		// ValidUntil is relative to the evaluation timestamp, so Alertmanager would treat the
		// alerts of a late evaluation as resolved. Make it relative to now. The alerts are copies,
		// so they can be modified.
		a.ValidUntil = a.ValidUntil.Add(time.Since(a.LastSentAt))
	}
	n := notification{rules: e.state.alerts[expr]}
	alerts = slices.DeleteFunc(alerts, func(a *rules.Alert) bool { return t.islandAlerts.contradict(n.rules, a) })
	if len(alerts) > 0 {
		n.send = func() {
			if t.ctx.Err() == nil {
				rules.SendAlerts(t.notifier, t.config.Load().externalURL.String())(ctx, expr, alerts...)
			}
		}
	}
	e.notifications.Store(ctx, n)
}

// deferResolutions undoes the resolutions that an outage may have caused, as when rate lacks a second
// sample, and returns the other alerts. An alert that has expired meanwhile ends, so that it needs
// its "for" duration to page again.
func (t *term) deferResolutions(e *evaluation, expr string, alerts []*rules.Alert) []*rules.Alert {
	// LastSentAt excludes a concurrent rule with the same expression that has yet to call send.
	justResolved := func(a *rules.Alert) bool { return a.ResolvedAt.Equal(e.slot) && a.LastSentAt.Equal(e.slot) }
	if !slices.ContainsFunc(alerts, justResolved) {
		return alerts
	}
	firedBefore, deferred := t.unresolvedBefore(), map[uint64]bool{}
	for _, rule := range e.state.alerts[expr] {
		lifetime := rule.KeepFiringFor() + t.alertLifetime(e.state.group)
		rule.ForEachActiveAlert(func(a *rules.Alert) {
			falseSince := cmp.Or(a.KeepFiringSince, e.slot) // Prometheus clears the field once the alert is true.
			if justResolved(a) && a.FiredAt.Before(firedBefore) && e.slot.Sub(falseSince) < lifetime {
				a.State, a.KeepFiringSince = rules.StateFiring, falseSince
				a.ResolvedAt, a.LastSentAt = time.Time{}, time.Time{}
			}
			deferred[a.Labels.Hash()] = a.State == rules.StateFiring
		})
	}
	return slices.DeleteFunc(alerts, func(a *rules.Alert) bool { return justResolved(a) && deferred[a.Labels.Hash()] })
}

// isUnresolved reports whether an alert is only firing because of deferResolutions.
func isUnresolved(rule *rules.AlertingRule, a *rules.Alert) bool {
	return a.State == rules.StateFiring && !a.KeepFiringSince.IsZero() && time.Since(a.KeepFiringSince) >= rule.KeepFiringFor()
}

// islandWithholds reports whether an island must not send an alert, because other nodes may know
// better. It does not resolve an alert from before its term (see TermOptions). Nor does it repeat
// one in a missed slot, for which it may lack the scrape that has resolved the alert elsewhere.
func (t *term) islandWithholds(a *rules.Alert) bool {
	if !a.ResolvedAt.IsZero() {
		return a.FiredAt.Before(t.began)
	}
	slot := a.LastSentAt
	return t.precedesIsland(slot) && a.FiredAt.Before(slot)
}

// mayRenew reports whether an evaluation renews the alerts of held rules. A leader does so only for
// the waiting rules. An island does not if a leader elsewhere may have resolved the alerts, nor
// once they have expired, because they would page again without evidence.
func (t *term) mayRenew(e *evaluation) bool {
	hasWaiting := len(e.waiting) > 0
	if !t.IslandMode || !hasWaiting && e.readers == nil {
		return hasWaiting
	}
	hasExpired := e.slot.Sub(e.state.renewedAt) > t.alertLifetime(e.state.group)
	return !hasExpired && !t.ruler.cluster.MayHaveLeader()
}

// renewHeld resends the firing alerts that are waiting, or on an island paused or undecided, so
// that Alertmanager does not report them as resolved.
func (t *term) renewHeld(ctx context.Context, e *evaluation) {
	if !t.mayRenew(e) {
		return
	}
	s, lifetime := e.state, t.alertLifetime(e.state.group)
	s.renewedAt = e.slot
	send := rules.SendAlerts(t.notifier, t.config.Load().externalURL.String())
	for _, rule := range s.group.AlertingRules() {
		var due []*rules.Alert
		rule.ForEachActiveAlert(func(a *rules.Alert) {
			lacksPushed := e.skipped[rule] || s.undecided[rule][a.Labels.Hash()] != nil
			isHeld := e.waiting[rule] || t.IslandMode && lacksPushed
			isFiring := a.State == rules.StateFiring && !isUnresolved(rule, a)
			if isHeld && isFiring && e.slot.Sub(a.LastSentAt) >= t.ruler.opts.ResendDelay {
				// Nobody renews the alert during the pause that follows the outage.
				a.LastSentAt, a.ValidUntil = e.slot, time.Now().Add(lifetime+pauseTime)
				due = append(due, new(*a))
			}
		})
		if t.ctx.Err() == nil {
			send(ctx, rule.Query().String(), due...)
		}
	}
}

// precedesIsland reports whether a slot was missed while this node waited for island mode.
func (t *term) precedesIsland(slot time.Time) bool { return t.IslandMode && slot.Before(t.began) }

// markUnsent makes the next evaluation of g send all of its alerts.
func markUnsent(g *rules.Group) {
	for _, rule := range g.AlertingRules() {
		rule.ForEachActiveAlert(func(a *rules.Alert) { a.LastSentAt = time.Time{} })
	}
}

// alertLifetime returns the time after which Alertmanager resolves an alert of g that has not been
// resent. It is the same as in Prometheus.
func (t *term) alertLifetime(g *rules.Group) time.Duration {
	return 4 * max(g.Interval(), t.ruler.opts.ResendDelay)
}

// resendFiring sends the firing alerts of g without an evaluation, so that they do not expire while
// the rules wait for the first scrapes.
func (t *term) resendFiring(ctx context.Context, g *rules.Group) {
	send := rules.SendAlerts(t.notifier, t.config.Load().externalURL.String())
	for _, rule := range g.AlertingRules() {
		firing := slices.DeleteFunc(rule.ActiveAlerts(), func(a *rules.Alert) bool { return a.State != rules.StateFiring || isUnresolved(rule, a) })
		for _, a := range firing {
			a.ValidUntil = time.Now().Add(t.alertLifetime(g))
		}
		send(ctx, rule.Query().String(), firing...)
	}
}
