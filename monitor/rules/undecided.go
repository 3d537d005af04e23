// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// An undecided result of a compared rule is treated like the results of a paused rule. Its series
// gets neither a sample nor a stale marker, and its alert does not start, fire or resolve. A pending
// alert ends if it is false with the stalled series, because its "for" would otherwise span the time
// between two short spikes.

// undecidedAlerts holds the undecided alerts of one evaluation. Prometheus would end an alert that
// is not in a rule's result, so they are taken out of the rule while it is evaluated.
type undecidedAlerts struct {
	mu     sync.Mutex                                      // Protects the fields below.
	byRule map[*rules.AlertingRule]map[uint64]*rules.Alert // By the hash of their labels.
	absent []*rules.AlertingRule                           // The rules that lack their alerts right now.
}

// takeOut removes the alerts with the given label hashes from a rule, and returns them. The values
// of hashes say whether an alert is true with the stalled series.
func (u *undecidedAlerts) takeOut(rule *rules.AlertingRule, hashes map[uint64]bool) (map[uint64]*rules.Alert, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	taken := map[uint64]*rules.Alert{}
	err := prompatch.UpdateAlerts(rule, func(active map[uint64]*rules.Alert) {
		for hash, a := range active {
			isLikely, isUndecided := hashes[hash]
			staysFiring := isUndecided && a.State == rules.StateFiring
			staysPending := isLikely && a.State == rules.StatePending
			if staysFiring || staysPending {
				taken[hash] = a
				delete(active, hash)
			}
		}
	})
	if u.byRule == nil {
		u.byRule = map[*rules.AlertingRule]map[uint64]*rules.Alert{}
	}
	u.byRule[rule], u.absent = taken, append(u.absent, rule)
	return taken, err
}

// putBack undoes takeOut. It may be called whenever another rule runs, because skippingController
// runs each compared alerting rule on its own.
func (u *undecidedAlerts) putBack() {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, rule := range u.absent {
		// If this fails, so has takeOut.
		_ = prompatch.UpdateAlerts(rule, func(active map[uint64]*rules.Alert) { maps.Copy(active, u.byRule[rule]) })
	}
	u.absent = nil
}

// setAside keeps the alerts of the undecided outcomes out of the evaluation of the rules in same.
func (t *term) setAside(ctx context.Context, e *evaluation, same []rules.Rule, c comparison, undecided []outcome, cache queryCache) error {
	e.undecided.putBack() // The previous rule may have failed.
	var series []outcome
	for _, r := range same {
		rule, hashes := r.(*rules.AlertingRule), map[uint64]bool{}
		for i := 0; i < len(undecided) && rule.ActiveAlertsCount() > 0; i++ {
			ls, err := t.alertLabels(ctx, rule, *cmp.Or(undecided[i].with, undecided[i].without), c.at, cache)
			if err != nil {
				return err
			}
			hashes[ls.Hash()] = undecided[i].with != nil
		}
		taken, err := e.undecided.takeOut(rule, hashes)
		if err != nil {
			return err
		}
		for _, a := range taken {
			series = append(series, seriesOfAlert(rule, a)...)
		}
		if !e.outage.To.IsZero() && !t.downtime.From.Equal(e.outage.From) {
			keepFiringFrom(rule, e.outage)
		}
	}
	e.withhold(same[0], c, series, nil)
	return nil
}

// alertLabels returns the labels of the alert for one sample of a rule's result.
func (t *term) alertLabels(ctx context.Context, rule *rules.AlertingRule, sample promql.Sample, at time.Time, cache queryCache) (labels.Labels, error) {
	cfg := t.config.Load()
	twin := rules.NewAlertingRule(rule.Name(), rule.Query(), 0, 0, rule.Labels(), labels.EmptyLabels(),
		cfg.conf.GlobalConfig.ExternalLabels, cfg.externalURL.String(), false, slog.New(slog.DiscardHandler))
	a, err := t.alertFor(ctx, twin, sample, at, cache)
	return a.Labels, err
}

// alertFor returns the alert that a new rule builds if its expression gives one sample.
func (t *term) alertFor(ctx context.Context, rule *rules.AlertingRule, sample promql.Sample, at time.Time, cache queryCache) (_ rules.Alert, err error) {
	defer recoverAlert(rule, &err)
	started := false
	query := func(ctx context.Context, text string, at time.Time) (promql.Vector, error) {
		if started {
			return t.cachedQuery(ctx, cache, text, at)
		}
		started = true
		return promql.Vector{sample}, nil
	}
	if _, err := rule.Eval(ctx, 0, at, query, t.config.Load().externalURL, 0); err != nil {
		return rules.Alert{}, err
	}
	return *rule.ActiveAlerts()[0], nil
}

// seriesOfAlert returns the series that Prometheus would record for an undecided alert.
func seriesOfAlert(rule *rules.AlertingRule, a *rules.Alert) []outcome {
	b := labels.NewBuilder(rule.Labels())
	a.Labels.Range(func(l labels.Label) { b.Set(l.Name, l.Value) })
	forState := b.Set(model.MetricNameLabel, "ALERTS_FOR_STATE").Labels()
	state := b.Set(model.MetricNameLabel, "ALERTS").Set(alertStateLabel, a.State.String()).Labels()
	return []outcome{
		{labels: forState, with: &promql.Sample{F: float64(a.ActiveAt.Unix())}},
		{labels: state, with: &promql.Sample{F: 1}},
	}
}

// decideRecords returns the samples that a compared recording rule may record, and withholds the
// others.
func (e *evaluation) decideRecords(rule rules.Rule, c comparison, outcomes []outcome) (decided promql.Vector) {
	var withheld, recorded []outcome
	b := labels.NewBuilder(labels.EmptyLabels())
	for _, o := range outcomes {
		b.Reset(o.labels)
		b.Set(model.MetricNameLabel, rule.Name())
		rule.Labels().Range(func(l labels.Label) { b.Set(l.Name, l.Value) })
		o.labels = b.Labels()
		if o.isRecordable() {
			decided, recorded = append(decided, *o.with), append(recorded, o)
		} else {
			withheld = append(withheld, o)
		}
	}
	e.withhold(rule, c, withheld, recorded)
	return decided
}

// withhold keeps stale markers from the withheld series, and passes their samples to other rules.
func (e *evaluation) withhold(rule rules.Rule, c comparison, withheld, recorded []outcome) {
	if c.readers.isRead(rule) {
		c.readers.estimates.add(rule, c.at.UnixMilli(), withheld, recorded)
	}
	if len(withheld) == 0 {
		return
	}
	e.lockResults()
	defer e.results.mu.Unlock()
	for _, o := range withheld {
		e.results.withheld.add(o.labels)
		e.state.inherited.remove(o.labels)
	}
	// Prometheus forgets the series, so they count as inherited once they are decided.
	e.state.inheritedLoaded = false
}

// finishUndecided must follow the rules of an evaluation.
func (t *term) finishUndecided(e *evaluation) {
	s := e.state
	e.undecided.putBack()
	withholds := len(e.results.withheld) > 0
	if withholds && !s.withholds {
		t.logger.Warn("Withholding rule results that depend on series from remote write or OTLP, which lack samples because of an outage",
			"group", s.group.Name(), "file", s.group.File())
	}
	s.undecided, s.withholds = e.undecided.byRule, withholds
}
