// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// Prometheus restores only the alerts that the first evaluation after a start has found. A rule
// that waits for the migration has no evaluation, so this file takes its alerts from the migrated
// series ALERTS_FOR_STATE. They would otherwise expire in Alertmanager, and page again after the
// migration.

// adoptMigratedAlerts continues the alerts of the migrated server, if the rule is an alerting rule
// that the cluster has never evaluated.
func (t *term) adoptMigratedAlerts(ctx context.Context, e *evaluation, rule rules.Rule) {
	same := e.state.alerts[rule.Query().String()]
	i := slices.IndexFunc(same, func(a alertingRule) bool { return a.AlertingRule == rule })
	if i < 0 || !rule.GetEvaluationTimestamp().IsZero() || same[i].ActiveAlertsCount() > 0 {
		return
	}
	if err := t.adoptAlertsOf(ctx, e, same[i]); err != nil && ctx.Err() == nil {
		t.ruler.metrics.failures.Inc()
		t.logger.Error("Cannot restore the alerts of a held rule from the migrated samples; will retry",
			"alertname", rule.Name(), "group", e.state.group.Name(), "file", e.state.group.File(), "err", err)
	}
}

func (t *term) adoptAlertsOf(ctx context.Context, e *evaluation, rule alertingRule) error {
	alerts, err := t.readMigratedAlerts(ctx, e, rule.AlertingRule)
	if err != nil || len(alerts) == 0 {
		return err
	}
	var samples promql.Vector
	for _, a := range alerts {
		samples = append(samples, promql.Sample{Metric: a.Labels, F: a.Value})
	}
	cache := queryCache{}
	if err := t.checkAlertSizes(ctx, rule, samples, e.slot, cache); err != nil {
		return err
	}
	for i, a := range alerts {
		a.Annotations, err = t.alertAnnotations(ctx, rule.AlertingRule, samples[i], e.slot, cache)
		if err != nil {
			return err
		}
	}
	return prompatch.UpdateAlerts(rule.AlertingRule, func(active map[uint64]*rules.Alert) {
		for _, a := range alerts {
			active[a.Labels.Hash()] = a
		}
	})
}

// readMigratedAlerts returns the alerts of a rule whose series ALERTS_FOR_STATE have not ended.
// They have no annotations, and their value is unknown.
func (t *term) readMigratedAlerts(ctx context.Context, e *evaluation, rule *rules.AlertingRule) (alerts []*rules.Alert, err error) {
	at := e.slot.Add(-e.state.group.QueryOffset())
	q, err := t.ruler.opts.LocalSource.Querier(at.Add(-t.ruler.opts.OutageTolerance).UnixMilli(), at.UnixMilli())
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, q.Close()) }()
	set, err := rule.QueryForStateSeries(ctx, q)
	if err != nil {
		return nil, err
	}
	for set.Next() {
		var last promql.FPoint
		it := set.At().Iterator(nil)
		for it.Next() == chunkenc.ValFloat {
			last.T, last.F = it.At()
		}
		if it.Err() != nil {
			return nil, it.Err()
		}
		if last.T == 0 || value.IsStaleNaN(last.F) {
			continue
		}
		ls := labels.NewBuilder(set.At().Labels()).Del(model.MetricNameLabel).Labels()
		a := &rules.Alert{Labels: ls, State: rules.StatePending, Value: math.NaN(), ActiveAt: time.Unix(int64(last.F), 0)}
		evaluatedAt := time.UnixMilli(last.T).Add(e.state.group.QueryOffset())
		firedAt := a.ActiveAt.Add(rule.HoldDuration())
		// An alert that has expired in Alertmanager would page again without evidence.
		hasExpired := e.slot.Sub(evaluatedAt) > t.alertLifetime(e.state.group)
		if !firedAt.After(evaluatedAt) && !hasExpired {
			a.State = rules.StateFiring
			a.FiredAt = firedAt
		}
		alerts = append(alerts, a)
	}
	return alerts, set.Err()
}

// alertAnnotations expands the annotations of a rule for a sample.
func (t *term) alertAnnotations(ctx context.Context, rule *rules.AlertingRule, sample promql.Sample, at time.Time, cache queryCache) (labels.Labels, error) {
	cfg := t.config.Load()
	twin := rules.NewAlertingRule(rule.Name(), rule.Query(), 0, 0, labels.EmptyLabels(), rule.Annotations(),
		cfg.conf.GlobalConfig.ExternalLabels, cfg.externalURL.String(), false, slog.New(slog.DiscardHandler))
	a, err := t.alertFor(ctx, twin, sample, at, cache)
	return a.Annotations, err
}
