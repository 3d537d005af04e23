// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"context"
	"maps"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
)

// An island cannot tell whether a pending alert on pushed series stays true. After the pause, the leader
// finds that out from the senders' backlog. It ignores problems that began during the outage, because
// a sender that is still behind looks like one.

const (
	// maxRechecks limits the times at which a pending alert is checked.
	maxRechecks = 40
	// maxRecheckDelay is how long the checks may delay the rules of a group. The rest follows the rules.
	maxRecheckDelay = time.Second
)

// recheck is the check of one rule's pending alerts. See recheckPending.
type recheck struct {
	rule        *rules.AlertingRule
	outageStart time.Time
	mayRestart  bool
}

// recheckAlerts must precede the rules of an evaluation, and finishRechecks must follow them.
func (t *term) recheckAlerts(ctx context.Context, e *evaluation, p *pushedReaders, o outage) {
	s := e.state
	if t.downtime.From.Equal(o.From) {
		return // The time without scrapes would look like a long spike. See term.resume instead.
	}
	for _, rule := range s.group.AlertingRules() {
		if e.skipped[rule] {
			continue
		}
		resumes := !s.rechecked.Equal(o.From) && p.pauses(rule)
		if resumes && rule.KeepFiringFor() > 0 {
			keepFiringFrom(rule, o.From)
		}
		// The results of paused rules have a gap, which says nothing about an alert.
		e.rechecks = append(e.rechecks, recheck{rule, o.From, resumes && !p.readsResults(rule)})
	}
	s.rechecked = o.From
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
		err := t.recheckPending(ctx, e, c.rule, c.outageStart, c.mayRestart)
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

// keepFiringFrom lets keep_firing_for count from the given time for the alerts that turn out to have
// ended. They would otherwise page again if they have expired. Prometheus resets the true ones.
func keepFiringFrom(rule *rules.AlertingRule, from time.Time) {
	rule.ForEachActiveAlert(func(a *rules.Alert) {
		if a.State == rules.StateFiring && a.FiredAt.Before(from) && a.KeepFiringSince.IsZero() {
			a.KeepFiringSince = from
		}
	})
}

// recheckPending lets each pending alert that has been true since before the outage count from then,
// although an island has not seen its series. With mayRestart, one that was false meanwhile starts over.
func (t *term) recheckPending(ctx context.Context, e *evaluation, rule *rules.AlertingRule, outageStart time.Time, mayRestart bool) error {
	g, trueSince := e.state.group, map[uint64]time.Time{}
	for _, a := range rule.ActiveAlerts() {
		if a.State == rules.StatePending && (mayRestart || a.ActiveAt.After(outageStart)) {
			trueSince[a.Labels.Hash()] = e.slot
		}
	}
	if len(trueSince) == 0 {
		return nil
	}
	if err := e.beginRule(ctx, t.ruler.opts, rule.Name()); err != nil {
		return err
	}
	defer e.endRules()
	unbroken := maps.Clone(trueSince)
	check := func(at time.Time) error {
		isTrue, err := t.alertsAt(ctx, g, rule, at)
		maps.DeleteFunc(unbroken, func(hash uint64, _ time.Time) bool { return !isTrue[hash] })
		return err
	}
	if !mayRestart {
		if err := check(outageStart); err != nil {
			return err
		}
	}
	step := max(g.Interval(), rule.HoldDuration()/maxRechecks)
	for at := e.slot.Add(-step); len(unbroken) > 0 && e.slot.Sub(at) < rule.HoldDuration()+step; at = at.Add(-step) {
		if err := check(at); err != nil {
			return err
		}
		for hash := range unbroken {
			trueSince[hash] = at
		}
	}
	rule.ForEachActiveAlert(func(a *rules.Alert) {
		since, checked := trueSince[a.Labels.Hash()]
		_, lasted := unbroken[a.Labels.Hash()]
		wasFalse := mayRestart && !lasted && since.Add(-step).After(a.ActiveAt)
		wasUnseen := since.Before(a.ActiveAt) && (lasted || since.Add(-step).Before(outageStart))
		if checked && (wasFalse || wasUnseen) {
			a.ActiveAt = since
		}
	})
	return nil
}

// alertsAt returns the label hashes of the alerts that a rule's expression gives at a slot.
func (t *term) alertsAt(ctx context.Context, g *rules.Group, rule *rules.AlertingRule, slot time.Time) (map[uint64]bool, error) {
	cfg := t.config.Load()
	twin := rules.NewAlertingRule(rule.Name(), rule.Query(), 0, 0, rule.Labels(), labels.EmptyLabels(),
		cfg.conf.GlobalConfig.ExternalLabels, cfg.externalURL.String(), false, t.logger)
	query := func(ctx context.Context, text string, at time.Time) (promql.Vector, error) {
		return t.runQuery(ctx, t.ruler.opts.Source, text, at)
	}
	_, err := twin.Eval(ctx, g.QueryOffset(), slot, query, cfg.externalURL, g.Limit())
	hashes := map[uint64]bool{}
	for _, a := range twin.ActiveAlerts() {
		hashes[a.Labels.Hash()] = true
	}
	return hashes, err
}
