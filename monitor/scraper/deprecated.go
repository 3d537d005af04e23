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
	for _, name := range []string{"deucalion_scrape_make_ups_total", "deucalion_scrape_make_up_failures_total"} {
		metrics.NewCounter(prometheus.CounterOpts{Name: name, Help: "Deprecated: always 0, because missed scrapes are not made up."})
	}
	metrics.NewCounter(prometheus.CounterOpts{
		Name: "deucalion_scrape_coverage_check_failures_total",
		Help: "Deprecated: always 0, because counting the unscraped targets cannot fail.",
	})
}
