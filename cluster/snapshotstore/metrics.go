// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// metrics holds the metrics of a Fetcher.
type metrics struct {
	completed     *prometheus.CounterVec
	failures      prometheus.Counter
	fetched, kept prometheus.Counter
	duration      prometheus.Histogram
}

func newMetrics(reg prometheus.Registerer, c *Fetcher) *metrics {
	f := promauto.With(reg)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	m := &metrics{
		completed: f.NewCounterVec(prometheus.CounterOpts{
			Name: "deucalion_raft_catchup_completed_total",
			Help: "Finished snapshot catch-ups by result: ok, dropped (abandoned), or disk_full (not enough disk space for the missing data).",
		}, []string{"result"}),
		failures: counter("deucalion_raft_catchup_failures_total",
			"Failed attempts to download a snapshot from another node."),
		fetched: counter("deucalion_raft_catchup_fetched_bytes_total", "Total bytes downloaded from other nodes' snapshots."),
		kept: counter("deucalion_raft_catchup_kept_bytes_total",
			"Total bytes of local blocks that snapshot catch-ups reused instead of downloading."),
		duration: f.NewHistogram(prometheus.HistogramOpts{
			Name:    "deucalion_raft_catchup_seconds",
			Help:    "Time from the offer of a snapshot until its download was complete.",
			Buckets: prometheus.ExponentialBuckets(0.1, 4, 9),
		}),
	}
	// Export zeros, so that rate() sees the first increment.
	for _, result := range []string{"ok", "dropped", "disk_full"} {
		m.completed.WithLabelValues(result)
	}
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_raft_catchup_active", Help: "1 while this node is downloading or waiting to install another node's snapshot.",
	}, func() float64 {
		if c.Progress() != nil {
			return 1
		}
		return 0
	})
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_raft_catchup_missing_bytes", Help: "Bytes of another node's snapshot that remain to be downloaded.",
	}, func() float64 {
		if p := c.Progress(); p != nil {
			return float64(max(0, p.FetchBytes-p.FetchedBytes))
		}
		return 0
	})
	return m
}
