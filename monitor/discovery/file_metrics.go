// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package discovery

import (
	"errors"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
)

// fileMetrics holds Prometheus's metrics of file discovery, for all managers of a registry. The
// registry insists on their original help texts.
type fileMetrics struct {
	readErrors, watcherErrors prometheus.Counter
	scanDuration              prometheus.Summary
	modified                  *prometheus.Desc
	files                     sync.Map // From a *fileReader to an immutable map[string]fileState.
}

func registerFileMetrics(o Options) (*fileMetrics, error) {
	m := &fileMetrics{
		readErrors: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "prometheus_sd_file_read_errors_total",
			Help: "The number of File-SD read errors.",
		}),
		watcherErrors: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "prometheus_sd_file_watcher_errors_total",
			Help: "The number of File-SD errors caused by filesystem watch failures.",
		}),
		scanDuration: prometheus.NewSummary(prometheus.SummaryOpts{
			Name:       "prometheus_sd_file_scan_duration_seconds",
			Help:       "The duration of the File-SD scan in seconds.",
			Objectives: map[float64]float64{0.5: 0.05, 0.9: 0.01, 0.99: 0.001},
		}),
		modified: prometheus.NewDesc("prometheus_sd_file_mtime_seconds",
			"Timestamp (mtime) of files read by FileSD. Timestamp is set at read time.", []string{"filename"}, nil),
	}
	if original := o.SDMetrics.MechanismMetrics["file"]; original != nil {
		original.Unregister()
	}
	err := o.Registerer.Register(m)
	var duplicate prometheus.AlreadyRegisteredError
	if errors.As(err, &duplicate) {
		return duplicate.ExistingCollector.(*fileMetrics), nil
	}
	return m, err
}

// Describe implements prometheus.Collector.
func (m *fileMetrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- m.readErrors.Desc()
	ch <- m.watcherErrors.Desc()
	ch <- m.scanDuration.Desc()
	ch <- m.modified
}

// Collect implements prometheus.Collector.
func (m *fileMetrics) Collect(ch chan<- prometheus.Metric) {
	ch <- m.readErrors
	ch <- m.watcherErrors
	ch <- m.scanDuration
	seen := map[string]bool{}
	for _, files := range m.files.Range {
		for path, state := range files.(map[string]fileState) {
			if seen[path] || state.modified.IsZero() {
				continue
			}
			seen[path] = true
			metric, err := prometheus.NewConstMetric(m.modified, prometheus.GaugeValue, float64(state.modified.Unix()), path)
			if err == nil { // Otherwise the path is not valid UTF-8.
				ch <- metric
			}
		}
	}
}
