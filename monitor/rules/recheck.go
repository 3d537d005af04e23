// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// An island cannot tell whether an alert on pushed series is true. After the outage, the leader
// finds out from the senders' backlog since when it has been, so that "for" neither starts over nor
// counts a time in which the alert was false. Each time is compared like a rule (compare.go),
// because a sender that is still behind would otherwise look like a problem that has lasted
// throughout the outage.

const (
	// maxRechecks limits the times at which a pending alert is checked.
	maxRechecks = 40
	// maxRecheckDelay is how long the checks may delay the rules of a group. The rest follows the rules.
	maxRecheckDelay = time.Second
)

// recheck is the check of one rule's pending alerts. See recheckPending.
type recheck struct {
	rule *rules.AlertingRule
	// all is set until the rule has been evaluated after the pause. Later checks are only for the
	// alerts that have become pending since previous, as they do when a late sender catches up.
	all      bool
	previous time.Time
}

// recheckAlerts must precede the rules of an evaluation, and finishRechecks must follow them.
func (t *term) recheckAlerts(ctx context.Context, e *evaluation) {
	s, p, o := e.state, e.readers, e.outage
	if t.downtime.From.Equal(o.From) {
		return // The time without scrapes would look like a long spike. See term.resume instead.
	}
	for _, rule := range s.group.AlertingRules() {
		if e.skipped[rule] || !p.affects(rule) {
			continue
		}
		all := !s.rechecked[rule].Equal(o.From)
		if !e.stall.pausedResults {
			s.rechecked[rule] = o.From
		}
		if all && p.pauses(rule) {
			keepFiringFrom(rule, o)
		}
		// The results of such rules have a gap, which says nothing about an alert.
		readsGap := slices.ContainsFunc(p.inputsOf(rule), p.affects)
		if rule.HoldDuration() > 0 && !readsGap {
			e.rechecks = append(e.rechecks, recheck{rule, all, s.last})
		}
	}
	t.runRechecks(ctx, e, maxRecheckDelay)
}

// finishRechecks runs the checks that were too slow to precede the rules. The next evaluation
// acts on their results.
func (t *term) finishRechecks(ctx context.Context, e *evaluation) {
	if len(e.rechecks) == 0 {
		return
	}
	t.runRechecks(ctx, e, time.Until(e.slot.Add(e.state.group.Interval()))/2)
	if len(e.rechecks) > 0 && ctx.Err() == nil {
		t.reportRecheck(e, e.rechecks[0], context.DeadlineExceeded)
	}
}

// runRechecks removes the checks that finish in time from e.rechecks.
func (t *term) runRechecks(ctx context.Context, e *evaluation, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for ; len(e.rechecks) > 0; e.rechecks = e.rechecks[1:] {
		c := e.rechecks[0]
		err := t.recheckPending(ctx, e, c)
		if err != nil && ctx.Err() != nil {
			return
		}
		if err != nil {
			t.reportRecheck(e, c, err)
		}
	}
}

func (t *term) reportRecheck(e *evaluation, c recheck, err error) {
	t.ruler.metrics.failures.Inc()
	t.logger.Warn("Cannot check pending alerts against the samples of the outage; they keep their start",
		"alertname", c.rule.Name(), "group", e.state.group.Name(), "file", e.state.group.File(), "err", err)
}

// keepFiringFrom lets keep_firing_for count from the start of an outage for the alerts that turn
// out to have ended. They would otherwise page again if they have expired. Prometheus resets the
// true ones.
func keepFiringFrom(rule *rules.AlertingRule, o outage) {
	if rule.KeepFiringFor() == 0 {
		return
	}
	rule.ForEachActiveAlert(func(a *rules.Alert) {
		isUnconfirmed := a.FiredAt.Before(o.From) && a.LastSentAt.Before(o.To)
		if a.State == rules.StateFiring && isUnconfirmed && a.KeepFiringSince.IsZero() {
			a.KeepFiringSince = o.From
		}
	})
}

// streak is the time for which an alert has been true, as far as the check has gone back.
type streak struct {
	labels labels.Labels
	since  time.Time
	broken time.Time // A time before since at which the alert was false, or zero.
}

// recheckPending lets pending alerts count from the time since which they have been true. With
// c.all, that includes the alerts that the evaluation is about to find.
func (t *term) recheckPending(ctx context.Context, e *evaluation, c recheck) error {
	rule, streaks, firing := c.rule, map[uint64]*streak{}, map[uint64]bool{}
	for _, a := range rule.ActiveAlerts() {
		if a.State == rules.StateFiring {
			firing[a.Labels.Hash()] = true
		} else if c.all || !a.ActiveAt.Before(c.previous) {
			streaks[a.Labels.Hash()] = &streak{labels: a.Labels, since: e.slot}
		}
	}
	if len(streaks) == 0 && !c.all {
		return nil
	}
	if err := e.beginRule(ctx, t.ruler.opts, rule.Name()); err != nil {
		return err
	}
	defer e.endRules()
	if c.all {
		agreed, _, err := t.alertsAt(ctx, e, rule, e.slot)
		if err != nil {
			return err
		}
		for hash, ls := range agreed {
			if !firing[hash] {
				streaks[hash] = &streak{labels: ls, since: e.slot}
			}
		}
	}
	step := max(e.state.group.Interval(), rule.HoldDuration()/maxRechecks)
	oldest := later(e.slot.Add(-rule.HoldDuration()), e.readers.earlier.From).Add(-step)
	for at, open := e.slot.Add(-step), maps.Clone(streaks); len(open) > 0 && at.After(oldest); at = at.Add(-step) {
		agreed, undecided, err := t.alertsAt(ctx, e, rule, at)
		if err != nil {
			return err
		}
		for hash, s := range open {
			if _, ok := agreed[hash]; ok {
				s.since = at
			} else if !undecided[hash] {
				s.broken = at
				delete(open, hash)
			}
		}
	}
	return prompatch.UpdateAlerts(rule, func(active map[uint64]*rules.Alert) {
		for hash, s := range streaks {
			applyStreak(active, hash, s, e)
		}
	})
}

// applyStreak changes or adds a pending alert. Only one from before the outage starts over, because
// evaluations have confirmed the later ones.
func applyStreak(active map[uint64]*rules.Alert, hash uint64, s *streak, e *evaluation) {
	a := active[hash]
	switch {
	case a == nil || a.State == rules.StateInactive:
		if s.since.Before(e.slot) {
			active[hash] = &rules.Alert{Labels: s.labels, State: rules.StatePending, ActiveAt: s.since}
		}
	case a.State != rules.StatePending:
	case s.since.Before(a.ActiveAt):
		a.ActiveAt = s.since
	case s.broken.After(a.ActiveAt) && a.ActiveAt.Before(e.outage.From.Add(heartbeatInterval)):
		a.ActiveAt = s.since
	}
}

// alertsAt returns the alerts that a rule's expression gives at a slot, by the hash of their
// labels.
func (t *term) alertsAt(ctx context.Context, e *evaluation, rule *rules.AlertingRule, slot time.Time) (
	agreed map[uint64]labels.Labels, undecided map[uint64]bool, _ error,
) {
	c := comparison{
		readers: e.readers, stall: stall{pushedBefore: e.outage.To.UnixMilli()},
		text: rule.Query().String(), at: slot.Add(-e.state.group.QueryOffset()),
	}
	outcomes, err := c.run(ctx)
	if err != nil {
		return nil, nil, err
	}
	agreed, undecided = map[uint64]labels.Labels{}, map[uint64]bool{}
	cache := queryCache{}
	for _, o := range outcomes {
		ls, err := t.alertLabels(ctx, rule, *cmp.Or(o.with, o.without), c.at, cache)
		if err != nil {
			return nil, nil, err
		}
		if o.isInBoth() {
			agreed[ls.Hash()] = ls
		} else {
			undecided[ls.Hash()] = true
		}
	}
	return agreed, undecided, nil
}
