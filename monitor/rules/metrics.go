// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/internal/libmetrics"
)

type rulerMetrics struct {
	unconfirmed  prometheus.Counter
	late         prometheus.Counter
	abandoned    prometheus.Counter
	restored     prometheus.Counter
	failures     prometheus.Counter
	stored       prometheus.Gauge
	storedFailed prometheus.Gauge
	relayed      *prometheus.CounterVec
	// term collects the metrics of the current term's rule manager and notifier. Followers do not
	// export them, because a metric such as the time of the last evaluation would look stuck.
	term *libmetrics.Collector
}

func newRulerMetrics(reg prometheus.Registerer, current func() *term) *rulerMetrics {
	term := &libmetrics.Collector{}
	reg.MustRegister(term)
	f := promauto.With(reg)
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_rules_evaluating",
		Help: "Whether this node evaluates rules and sends alerts to Alertmanagers.",
	}, func() float64 {
		if current() != nil {
			return 1
		}
		return 0
	})
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_rules_held",
		Help: "Number of rules that this node holds, because an outage affects their series from remote write or OTLP, or a migration has yet to import their time range.",
	}, func() float64 { return float64(len(current().listPaused())) })
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	relayed := f.NewCounterVec(prometheus.CounterOpts{
		Name: "deucalion_notifications_relay_requests_total",
		Help: "Batches of alerts that this node asked another node to send to an Alertmanager, by result.",
	}, []string{"result"})
	relayed.WithLabelValues("success")
	relayed.WithLabelValues("failure")
	return &rulerMetrics{
		term: term, relayed: relayed,
		stored: f.NewGauge(prometheus.GaugeOpts{
			Name: "deucalion_rules_stored_groups",
			Help: "Number of rule groups that the rules API has stored in the cluster.",
		}),
		storedFailed: f.NewGauge(prometheus.GaugeOpts{
			Name: "deucalion_rules_stored_groups_failed",
			Help: "Number of stored rule groups that this node cannot load, and does not evaluate while it is the leader.",
		}),
		unconfirmed: counter("deucalion_rules_unconfirmed_evaluations_total",
			"Rule group evaluations that were skipped because no quorum confirmed this node's leadership."),
		late: counter("deucalion_rules_late_evaluations_total",
			"Rule group evaluations that were missed during a leader change and run late by this node."),
		abandoned: counter("deucalion_rules_abandoned_evaluations_total",
			"Missed rule group evaluations that were not run late, because they would have delayed the current one."),
		restored: counter("deucalion_rules_restored_alerts_total",
			"Alerts that this node restored from the previous leader."),
		failures: counter("deucalion_rules_takeover_failures_total",
			"Failures to restore rule state from the previous leader or to start rule evaluation."),
	}
}
