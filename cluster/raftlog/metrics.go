// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Metrics holds the Raft log metrics. It can be reused when the stores are reopened.
type Metrics struct {
	write   prometheus.Histogram
	errors  prometheus.Counter
	bytes   prometheus.Counter
	repairs prometheus.Counter
}

// NewMetrics creates the metrics and registers them with reg, which may be nil.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	f := promauto.With(reg)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	return &Metrics{
		write: f.NewHistogram(prometheus.HistogramOpts{
			Name:    "deucalion_raft_log_write_duration_seconds",
			Help:    "Duration of durable writes to the Raft log.",
			Buckets: prometheus.ExponentialBuckets(0.0001, 2.5, 14),
		}),
		errors: counter("deucalion_raft_log_errors_total",
			"Failed or timed-out operations on the Raft log and stable store. Each one is fatal."),
		bytes: counter("deucalion_raft_log_written_bytes_total", "Total payload bytes written to the Raft log."),
		repairs: counter("deucalion_raft_log_heals_total",
			"Raft log repairs, either of a sealed last segment or of corrupt entries that a snapshot covers."),
	}
}
