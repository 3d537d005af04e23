// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package memory_test

import (
	"slices"
	"time"
)

// idleMiB is the part of a cap that Prometheus needs before it holds any data.
const idleMiB = 40

// kind is a family of loads that differ only in size.
type kind struct {
	name string
	unit string // What the size counts.
	// perMiB is the size that Prometheus can just serve for each MiB above idleMiB. BenchmarkCalibrate
	// measures it.
	perMiB int
	// new returns a load of the given size, whose newest samples have the timestamp now.
	new func(size int, now time.Time) load
}

// size returns the given percentage of the size that Prometheus can just serve under a cap.
func (k kind) size(capMiB, percent int) int {
	return max(1, k.perMiB*(capMiB-idleMiB)*percent/100/seriesPerInstance) * seriesPerInstance
}

// inShortForm reports whether the load runs with -short. Overloads take the longest, so only one
// runs for each way of shedding load: series limit, backpressure, failed scrapes and query admission.
func (k kind) inShortForm(percent int) bool {
	if percent > 100 {
		return slices.Contains([]string{"label size", "histogram width", "scraped series", "dashboard"}, k.name)
	}
	return k.name != "unique label values" && k.name != "dashboard over churn"
}

// onePod is a panel that shows the labels and samples of one pod.
var onePod = []string{`{instance="0",pod=~".*-1"}`}

var kinds = []kind{
	{name: "series count", unit: "series", perMiB: 1020, new: func(size int, now time.Time) load {
		return &writes{series: size, labels: shortLabels, end: now, slot: time.Minute, rounds: inOrder(2, 4), panels: onePod}
	}},
	{name: "unique label values", unit: "series", perMiB: 890, new: func(size int, now time.Time) load {
		return &writes{
			series: size, labels: shortLabels, uniqueRoutes: true,
			end: now, slot: time.Minute, rounds: inOrder(2, 4), panels: onePod,
		}
	}},
	{name: "label size", unit: "series with 600 bytes of labels", perMiB: 570, new: func(size int, now time.Time) load {
		return &writes{series: size, labels: longLabels, end: now, slot: time.Minute, rounds: inOrder(2, 4), panels: onePod}
	}},
	{name: "churn", unit: "new series per hour for 8 hours", perMiB: 120, new: func(size int, now time.Time) load {
		return &writes{
			series: size, labels: shortLabels, churn: true,
			end: now, slot: time.Hour, rounds: inOrder(8, 4), panels: onePod,
			// Prometheus drops old series only when it compacts the head, which takes time.
			pause: time.Duration(size) * 25 * time.Microsecond,
		}
	}},
	{name: "histogram width", unit: "histograms that grow from 4 to 160 buckets", perMiB: 140, new: func(size int, now time.Time) load {
		return &writes{
			series: size, labels: shortLabels, end: now, slot: 15 * time.Second,
			rounds: []round{{0, 1, 4}, {1, 1, 160}, {2, 1, 160}, {3, 1, 160}},
			panels: []string{`histogram_quantile(0.9, sum by (namespace) ({instance="0"}))`},
		}
	}},
	{name: "late samples", unit: "series with 60 out-of-order samples", perMiB: 350, new: func(size int, now time.Time) load {
		return &writes{
			series: size, labels: shortLabels, end: now, slot: 5 * time.Minute, panels: onePod,
			rounds: append([]round{{slot: 3, samples: 1}}, inOrder(3, 20)...),
		}
	}},
	{name: "scrape size", unit: "series on one target, 2,000 kept", perMiB: 2560, new: func(size int, _ time.Time) load {
		return &scrapes{targets: 1, exposed: size, kept: min(size, 2000), interval: scrapeInterval(size / 2)}
	}},
	{name: "scraped series", unit: "series on 20 targets", perMiB: 820, new: func(size int, _ time.Time) load {
		return &scrapes{targets: 20, exposed: size / 20, kept: size / 20, interval: scrapeInterval(size)}
	}},
	{name: "dashboard", unit: "series under 24 panels", perMiB: 21, new: func(size int, now time.Time) load {
		return &writes{
			series: size, labels: shortLabels, end: now, slot: 10 * time.Minute, rounds: inOrder(3, 20),
			panelStep: 15 * time.Second,
			panels: slices.Repeat([]string{
				`sum by (namespace) (rate({job="shop"}[5m]))`,
				`max by (namespace) (increase({job="shop"}[5m]))`,
				`count by (route) (delta({job="shop"}[2m]) > 100)`,
			}, 8),
		}
	}},
	{name: "dashboard over churn", unit: "short-lived series in one panel", perMiB: 350, new: func(size int, now time.Time) load {
		const hours = 12
		return &writes{
			series: max(seriesPerInstance, size/hours), labels: shortLabels, churn: true,
			end: now, slot: time.Hour, rounds: inOrder(hours, 30),
			panelStep: time.Minute, panels: []string{`sum by (namespace) (rate({job="shop"}[5m]))`},
		}
	}},
}

// scrapeInterval returns an interval in which one core can ingest the given number of new series.
func scrapeInterval(series int) time.Duration {
	return time.Second + time.Duration(series)*15*time.Microsecond
}
