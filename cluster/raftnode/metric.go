// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

// This file creates and registers the metrics of the components of cluster.Node. A nil
// Registerer leaves a metric unregistered.

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Counter returns a counter without labels.
func Counter(reg prometheus.Registerer, name, help string) prometheus.Counter {
	return promauto.With(reg).NewCounter(prometheus.CounterOpts{Name: name, Help: help})
}

// CounterVec returns a counter with one label. It creates the series for values up front, because an
// alert on a rate needs a zero before the first failure.
func CounterVec(reg prometheus.Registerer, name, help, label string, values ...string) *prometheus.CounterVec {
	v := promauto.With(reg).NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{label})
	for _, value := range values {
		v.WithLabelValues(value)
	}
	return v
}

// Gauge returns a gauge without labels.
func Gauge(reg prometheus.Registerer, name, help string) prometheus.Gauge {
	return promauto.With(reg).NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
}

// Histogram returns a histogram with count buckets, whose bounds grow from start by factor.
func Histogram(reg prometheus.Registerer, name, help string, start, factor float64, count int) prometheus.Histogram {
	buckets := prometheus.ExponentialBuckets(start, factor, count)
	return promauto.With(reg).NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets})
}
