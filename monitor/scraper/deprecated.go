// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/targetgroup"
)

// BoundDiscovery is the former name of [LimitDiscoveryResponses].
//
// Deprecated: Use LimitDiscoveryResponses.
func BoundDiscovery() func(*discovery.Manager) { return LimitDiscoveryResponses() }

// FitLabels is the former name of [DropOversizedLabels].
//
// Deprecated: Use DropOversizedLabels.
func FitLabels(found map[string][]*targetgroup.Group, logger *slog.Logger) map[string][]*targetgroup.Group {
	return DropOversizedLabels(found, logger)
}

// Barred is the former name of [MustStopScraping].
//
// Deprecated: Use MustStopScraping.
func Barred(err error) bool { return MustStopScraping(err) }

// registerDeprecatedMetrics registers the metrics of removed mechanisms.
func registerDeprecatedMetrics(metrics promauto.Factory) {
	probes := metrics.NewCounterVec(prometheus.CounterOpts{
		Name: "deucalion_scrape_probes_total",
		Help: "Deprecated: always 0, because targets are not probed.",
	}, []string{"result"})
	probes.WithLabelValues("success")
	probes.WithLabelValues("failure")
	metrics.NewCounter(prometheus.CounterOpts{
		Name: "deucalion_scrape_coverage_check_failures_total",
		Help: "Deprecated: always 0, because counting the unscraped targets cannot fail.",
	})
}

// probePath is the peer endpoint at which version 0.5.0 and older ask for probes.
const probePath = "/scrape/probe"

// refuseProbes returns no results, so the older node keeps its targets and logs no error.
func refuseProbes([]struct{}) []int { return nil }
