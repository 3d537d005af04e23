// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package health

import (
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Tracker runs the checks of one node and records their results. Safe for concurrent use.
type Tracker struct {
	logger *slog.Logger
	gauge  *prometheus.GaugeVec

	mu     sync.Mutex // Protects the fields below.
	checks []registration
	latest map[Reason]Observation
}

type registration struct {
	reason Reason
	check  Check
}

// Observation is the latest result for a Reason.
type Observation struct {
	Result
	Since time.Time // When Result.State last changed.
}

// NewTracker returns a Tracker without checks.
func NewTracker(logger *slog.Logger, reg prometheus.Registerer) *Tracker {
	gauge := promauto.With(reg).NewGaugeVec(prometheus.GaugeOpts{
		Name: "deucalion_node_degraded",
		Help: "1 while this node is degraded for the given reason. /api/v1/cluster has the details.",
	}, []string{"reason"})
	for _, reason := range Reasons {
		gauge.WithLabelValues(string(reason))
	}
	return &Tracker{logger: logger, gauge: gauge}
}

// AddHealthCheck implements Registry. If a reason has several checks, the worst result counts.
func (t *Tracker) AddHealthCheck(reason Reason, check Check) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.checks = append(t.checks, registration{reason, check})
}

// Update runs all checks, and logs the conditions that have begun or ended. It must not be called
// concurrently with itself.
func (t *Tracker) Update() {
	t.mu.Lock()
	checks, previous := slices.Clone(t.checks), t.latest
	t.mu.Unlock()

	latest := make(map[Reason]Observation, len(checks))
	for _, c := range checks {
		result := c.check()
		if other, ok := latest[c.reason]; !ok || result.State > other.State {
			latest[c.reason] = Observation{Result: result, Since: time.Now()}
		}
	}
	for _, reason := range Reasons {
		was, is := previous[reason], latest[reason]
		switch {
		case is.State == was.State && !was.Since.IsZero():
			is.Since = was.Since
			latest[reason] = is
		case is.State == Degraded:
			t.gauge.WithLabelValues(string(reason)).Set(1)
			t.logger.Warn("This node is degraded", "reason", reason, "detail", is.Detail)
		case was.State == Degraded:
			t.gauge.WithLabelValues(string(reason)).Set(0)
			t.logger.Info("This node is no longer degraded", "reason", reason, "duration", time.Since(was.Since).Round(time.Second))
		}
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.latest = latest
}

// Observations returns the results of the latest Update. The caller must not modify them.
func (t *Tracker) Observations() map[Reason]Observation {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.latest
}

// Conditions returns the degraded conditions in the order of Reasons, or nil if there are none.
func (t *Tracker) Conditions() []Condition {
	latest := t.Observations()
	var conditions []Condition
	for _, reason := range Reasons {
		if o := latest[reason]; o.State == Degraded {
			conditions = append(conditions, Condition{Reason: reason, Detail: o.Detail, Since: o.Since.UTC()})
		}
	}
	return conditions
}
