// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ingest

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// metrics holds those of Prometheus's metrics that concern the samples of a response.
type metrics struct {
	sampleLimit, bucketLimit, labelLimits prometheus.Counter
	duplicates, outOfOrder, outOfBounds   prometheus.Counter
	forcedEvictions                       prometheus.Counter
}

func newMetrics(r prometheus.Registerer) metrics {
	counter := func(name, help string) prometheus.Counter {
		return promauto.With(r).NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	// This one stays 0, because an exemplar is rejected only when its log entry is applied.
	counter("prometheus_target_scrapes_exemplar_out_of_order_total",
		"Total number of exemplar rejected due to not being out of the expected order.")
	return metrics{
		sampleLimit: counter("prometheus_target_scrapes_exceeded_sample_limit_total",
			"Total number of scrapes that hit the sample limit and were rejected."),
		bucketLimit: counter("prometheus_target_scrapes_exceeded_native_histogram_bucket_limit_total",
			"Total number of scrapes that hit the native histogram bucket limit and were rejected."),
		labelLimits: counter("prometheus_target_scrape_pool_exceeded_label_limits_total",
			"Total number of times scrape pools hit the label limits, during sync or config reload."),
		duplicates: counter("prometheus_target_scrapes_sample_duplicate_timestamp_total",
			"Total number of samples rejected due to duplicate timestamps but different values."),
		outOfOrder: counter("prometheus_target_scrapes_sample_out_of_order_total",
			"Total number of samples rejected due to not being out of the expected order."),
		outOfBounds: counter("prometheus_target_scrapes_sample_out_of_bounds_total",
			"Total number of samples rejected due to timestamp falling outside of the time bounds."),
		forcedEvictions: counter("prometheus_target_scrapes_cache_flush_forced_total",
			"How many times a scrape cache was flushed due to getting big while scrapes are failing."),
	}
}
