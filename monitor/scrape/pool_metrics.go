// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/scrape"
)

// poolMetrics holds those of Prometheus's metrics that concern scrape pools and requests. removedJobs
// deletes the series of a job.
type poolMetrics struct {
	created, creationsFailed prometheus.Counter
	reloads, reloadsFailed   prometheus.Counter
	reloadTime               *prometheus.SummaryVec

	syncs, invalidTargets *prometheus.CounterVec
	syncTime              timing
	targets, symbols      *prometheus.GaugeVec

	intervals     timing
	scrapeTime    prometheus.Histogram
	bodySizeLimit prometheus.Counter
}

// timing is a duration that Prometheus exposes both as a summary and as a histogram.
type timing struct {
	summary   *prometheus.SummaryVec
	histogram *prometheus.HistogramVec
}

func (t timing) observe(label string, d time.Duration) {
	t.summary.WithLabelValues(label).Observe(d.Seconds())
	t.histogram.WithLabelValues(label).Observe(d.Seconds())
}

func newPoolMetrics(r prometheus.Registerer, targets scrape.TargetsGatherer) *poolMetrics {
	const prefix = "prometheus_target_"
	factory, byJob := promauto.With(r), []string{"scrape_job"}
	counter := func(name, help string) prometheus.CounterOpts {
		return prometheus.CounterOpts{Name: prefix + name, Help: help}
	}
	gauge := func(name, help string) *prometheus.GaugeVec {
		return factory.NewGaugeVec(prometheus.GaugeOpts{Name: prefix + name, Help: help}, byJob)
	}
	summary := func(name, help, label string) *prometheus.SummaryVec {
		quantiles := map[float64]float64{0.01: 0.001, 0.05: 0.005, 0.5: 0.05, 0.9: 0.01, 0.99: 0.001}
		return factory.NewSummaryVec(prometheus.SummaryOpts{Name: prefix + name, Help: help, Objectives: quantiles}, []string{label})
	}
	histogram := func(name, help string, buckets ...float64) prometheus.HistogramOpts {
		return prometheus.HistogramOpts{
			Name: prefix + name, Help: help, Buckets: buckets,
			NativeHistogramBucketFactor: 1.1, NativeHistogramMaxBucketNumber: 100, NativeHistogramMinResetDuration: time.Hour,
		}
	}
	timed := func(name, help, label string, buckets ...float64) timing {
		return timing{
			summary:   summary(name+"_seconds", help, label),
			histogram: factory.NewHistogramVec(histogram(name+"_histogram_seconds", help, buckets...), []string{label}),
		}
	}

	r.MustRegister(&scrape.MetadataMetricsCollector{
		TargetsGatherer: targets,
		CacheEntries:    prometheus.NewDesc(prefix+"metadata_cache_entries", "Total number of metric metadata entries in the cache", byJob, nil),
		CacheBytes: prometheus.NewDesc(prefix+"metadata_cache_bytes",
			"The number of bytes that are currently used for storing metric metadata in the cache", byJob, nil),
	})
	return &poolMetrics{
		created:         factory.NewCounter(counter("scrape_pools_total", "Total number of scrape pool creation attempts.")),
		creationsFailed: factory.NewCounter(counter("scrape_pools_failed_total", "Total number of scrape pool creations that failed.")),
		reloads:         factory.NewCounter(counter("scrape_pool_reloads_total", "Total number of scrape pool reloads.")),
		reloadsFailed:   factory.NewCounter(counter("scrape_pool_reloads_failed_total", "Total number of failed scrape pool reloads.")),
		reloadTime:      summary("reload_length_seconds", "Actual interval to reload the scrape pool with a given configuration.", "interval"),

		syncs:          factory.NewCounterVec(counter("scrape_pool_sync_total", "Total number of syncs that were executed on a scrape pool."), byJob),
		invalidTargets: factory.NewCounterVec(counter("sync_failed_total", "Total number of target sync failures."), byJob),
		syncTime:       timed("sync_length", "Actual interval to sync the scrape pool.", "scrape_job", 0.01, 0.1, 1, 10),
		targets:        gauge("scrape_pool_targets", "Current number of targets in this scrape pool."),
		symbols:        gauge("scrape_pool_symboltable_items", "Current number of symbols in table for this scrape pool."),

		intervals: timed("interval_length", "Actual intervals between scrapes.", "interval", 0.01, 0.1, 1, 10),
		scrapeTime: factory.NewHistogram(histogram("scrape_duration_seconds",
			"Total duration of the scrape from start to commit completion in seconds.")),
		bodySizeLimit: factory.NewCounter(counter("scrapes_exceeded_body_size_limit_total", "Total number of scrapes that hit the body size limit")),
	}
}
