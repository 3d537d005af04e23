// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	hits, fetched, failures, evicted, writeFailures prometheus.Counter
	duration                                        prometheus.Histogram
}

func newMetrics(reg prometheus.Registerer, c *Cache) *metrics {
	f := promauto.With(reg)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_history_cache_bytes", Help: "Size of the on-disk cache for object storage queries.",
	}, func() float64 {
		bytes := c.UsedBytes()
		if c.OtherBytes != nil {
			bytes += c.OtherBytes()
		}
		return float64(bytes)
	})
	return &metrics{
		hits:          counter("deucalion_history_cache_hits_total", "Number of object storage pages that queries read from the on-disk cache."),
		fetched:       counter("deucalion_history_fetched_bytes_total", "Number of bytes that queries fetched from object storage."),
		failures:      counter("deucalion_history_fetch_failures_total", "Number of object storage requests by queries that failed."),
		evicted:       counter("deucalion_history_cache_evictions_total", "Number of pages evicted from the on-disk cache for object storage queries."),
		writeFailures: counter("deucalion_history_cache_failures_total", "Number of object storage pages that could not be written to the on-disk cache."),
		duration: f.NewHistogram(prometheus.HistogramOpts{
			Name: "deucalion_history_fetch_seconds", Help: "Latency of object storage requests by queries.", Buckets: prometheus.ExponentialBuckets(0.002, 3, 10),
		}),
	}
}
