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

// maxRechecks limits the times at which a pending alert is checked.
const maxRechecks = 40

// recheckAlerts must precede the rules of an evaluation. It delays them by at most half an interval.
func (t *term) recheckAlerts(ctx context.Context, e *evaluation, p *pushedReaders, o outage) {
	s, g := e.state, e.state.group
	if t.downtime.From.Equal(o.From) {
		return // The time without scrapes would look like a long spike. See term.resume instead.
	}
	ctx, cancel := context.WithTimeout(ctx, min(g.Interval(), pauseTime)/2)
	defer cancel()
	for _, rule := range g.AlertingRules() {
		if e.skipped[rule] || ctx.Err() != nil {
			continue
		}
		resumes := !s.rechecked.Equal(o.From) && p.pauses(rule)
		if resumes && rule.KeepFiringFor() > 0 {
			keepFiringFrom(rule, o.From)
		}
		// The results of paused rules have a gap, which says nothing about an alert.
		mayRestart := resumes && !p.readsResults(rule)
		err := t.recheckPending(ctx, e, rule, o.From, mayRestart)
		if err != nil && t.ctx.Err() == nil {
			t.ruler.metrics.failures.Inc()
			t.logger.Warn("Cannot check pending alerts against the samples of the outage; they keep their start",
				"alertname", rule.Name(), "group", g.Name(), "file", g.File(), "err", err)
		}
	}
	s.rechecked = o.From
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
	unbroken := maps.Clone(trueSince)
	check := func(at time.Time) error {
		isTrue, err := t.alertsAt(ctx, g, rule, at)
		maps.DeleteFunc(unbroken, func(hash uint64, _ time.Time) bool { return !isTrue[hash] })
		return err
	}
	if !mayRestart && len(unbroken) > 0 {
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
