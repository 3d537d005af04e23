// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shapes

import (
	"fmt"
	"time"
)

const (
	// DayInterval is the scrape and evaluation interval of Day.
	DayInterval = 30 * time.Second
	// DayMetrics is the number of metrics that each target of Day exposes.
	DayMetrics = 50
	// DayMetricSeries is the number of series of such a metric, per target.
	DayMetricSeries = seriesPerMetric

	// dayTargetLife is the mean time for which a target of Day exists.
	dayTargetLife = 20 * time.Hour
)

// Day returns an ordinary small installation with about the given number of series, for servers
// whose clocks run speed times as fast as the real one. Each of its Recorded metrics has one series.
func Day(series, speed int) Shape {
	const perTarget = DayMetrics * DayMetricSeries
	targets := max(1, series/perTarget)
	s := Shape{
		jobs: 1, targets: targets, series: perTarget, podLabels: true,
		interval: DayInterval, churn: dayTargetLife / time.Duration(targets), speed: speed,
	}
	record := func(name, expr string) rule {
		s.Recorded = append(s.Recorded, name)
		return rule{Record: name, Expr: expr}
	}
	rates, objectives := ruleGroup{Name: "rates"}, ruleGroup{Name: "objectives"}
	for m := range 10 {
		expr := fmt.Sprintf(`sum(rate(%s{device="dev0"}[5m]))`, DayMetric(m))
		rates.Rules = append(rates.Rules, record(fmt.Sprintf("job:m%d:rate5m", m), expr))
	}
	for _, window := range []string{"30m", "1h", "6h"} {
		expr := fmt.Sprintf(`sum(rate(%s{device="dev0",mode="mode0"}[%s]))`, DayMetric(12), window)
		objectives.Rules = append(objectives.Rules, record("slo:rate"+window, expr))
	}
	alerts := ruleGroup{"alerts", []rule{{Alert: "Down", Expr: "up == 0", For: "5m"}, {Alert: "Watchdog", Expr: "vector(1)"}}}
	s.groups = []ruleGroup{rates, objectives, alerts}
	s.Name, s.Title = "day", withNumbers("%s series and %s rules", targets*perTarget, len(s.Recorded)+len(alerts.Rules))
	return s
}

// DayMetric returns the name of one of the metrics of Day, for any n that is not negative.
func DayMetric(n int) string { return fmt.Sprintf("app_m%d_total", n%DayMetrics) }

// DayPanels returns the range queries of dashboard n of Day.
func DayPanels(n int) []string {
	return []string{
		fmt.Sprintf(`sum by (pod) (rate(%s{device="dev1"}[5m]))`, DayMetric(n)),
		fmt.Sprintf(`rate(%s{namespace="team-0"}[5m])`, DayMetric(n+1)),
		"slo:rate1h",
	}
}
