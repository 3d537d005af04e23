// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hamodel

import (
	"fmt"
	"math"
)

// check is a query whose results must match those of the reference replica.
//
// Replicas scrape at different offsets, so results cannot be equal. A result at time t is correct if
// it lies in the envelope of the reference's results around t (see oracle.window). A series must be
// present if the reference has it throughout that window, and absent if the reference never has it.
type check struct {
	name string
	expr string
	// sumOf, if set, is an expression whose series add up to expr. Each series may be ahead of or
	// behind the reference independently, so the envelope is the sum of their envelopes.
	sumOf string
	// metrics is a regular expression for the metric names that a failure prints.
	metrics string
	width   int64 // Range of the range selector, or 0 if there is none.
	// recordedWidth is the range of the range selector in the rule that records the series.
	recordedWidth int64
	rule          bool   // The series are the output of rules.
	family        string // The base name of a family of which the query combines several series, if any.
	// widen adds the error that the envelope does not cover. If it is nil, there is none.
	widen func(b bounds, at situation) bounds
}

type bounds struct{ lo, hi float64 }

// situation describes the circumstances of one result.
type situation struct {
	lag int64 // How far the result may be behind; see run.delay. It is 0 after the run.
	// changed is true if the target started, restarted or ended within the range of the query.
	changed bool
}

// intervalOf returns the interval of the series that c reads.
func (s *scenario) intervalOf(c check) int64 {
	if c.rule {
		return s.ruleInterval
	}
	return s.interval
}

// maxGap is the longest distance between two samples of a series with the given interval. At a
// failover, the next sample of the other replica is up to 1.5 intervals away if samples that are
// closer than half an interval are duplicates. It is up to an interval plus the duration of a
// scrape away if a sample has to be skipped because its counters are lower.
func (s *scenario) maxGap(interval int64) int64 { return interval + max(interval/2, s.slow) }

// rateError returns the tolerance of rate or increase over a series with the given interval, whose
// values are up to jitter older or newer than their timestamps suggest.
func (s *scenario) rateError(width, interval, jitter int64) func(bounds, situation) bounds {
	return func(b bounds, at situation) bounds {
		// The first and last sample in the range are at least this far apart.
		covered := max(width-at.lag-2*s.maxGap(interval), interval/2)
		if at.changed {
			covered = interval / 2
		}
		// The 2 % cover the rounding of the counters and the curvature of the request rate.
		relative := float64(jitter)/float64(covered) + 0.02
		// PromQL does not extrapolate across a gap or lag at either end of the range.
		missing := float64(at.lag+s.maxGap(interval)) / float64(width)
		b = bounds{b.lo * max(0, 1-relative) * max(0, 1-missing), b.hi * (1 + relative)}
		if at.changed { // The requests between the last scrape and a restart are unknown.
			b = bounds{0, b.hi * (1 + rateSwing) / (1 - rateSwing)}
		}
		return b
	}
}

func plusMinus(margin float64) func(bounds, situation) bounds {
	return func(b bounds, _ situation) bounds { return bounds{b.lo - margin, b.hi + margin} }
}

// resetsError is the tolerance of resets. Whether a range has samples on both sides of a downtime
// depends on the offset.
func resetsError(b bounds, at situation) bounds {
	if at.changed {
		return bounds{0, 1}
	}
	return b
}

// countError returns the tolerance of count_over_time. A failover shifts the scrapes, which adds or
// removes one sample, and a range may contain two failovers. A slow scrape can shorten a downtime by
// another sample.
func countError(interval int64) func(bounds, situation) bounds {
	return func(b bounds, at situation) bounds {
		if at.changed {
			b.hi++
		}
		return bounds{b.lo - 2 - math.Ceil(float64(at.lag)/float64(interval)), b.hi + 2}
	}
}

func (s *scenario) checks() []check {
	every, rules := s.interval, s.ruleInterval
	// A recorded value stems from a scrape that is up to an interval old, and that may be slow.
	recordedJitter := every + 2*s.slow
	all := []check{
		{name: "up", expr: `up`, metrics: "up"},
		{name: "gauge", expr: `temperature`, metrics: "temperature", widen: plusMinus(temperatureSlope * float64(every+s.slow) / float64(s.unit))},
		{name: "sum", expr: `sum(memory_bytes)`, sumOf: `memory_bytes`, metrics: "memory_bytes"},
		{name: "count", expr: `count(session_info)`, sumOf: `session_info`, metrics: "session_info"},
		{name: "churn", expr: `session_info`, metrics: "session_info"},
		{name: "absent", expr: `absent(queue_length{instance="node0"}) or absent(queue_length{instance="pod3"})`, metrics: "queue_length"},
		{name: "density", expr: `count_over_time(queue_length[%dms])`, metrics: "queue_length", width: 10 * every, widen: countError(every)},

		{name: "short rate", expr: `rate(requests_total[%dms])`, metrics: "requests_total", width: 3 * every, widen: s.rateError(3*every, every, s.slow)},
		{name: "increase", expr: `increase(requests_total[%dms])`, metrics: "requests_total", width: 12 * s.unit, widen: s.rateError(12*s.unit, every, s.slow)},
		{name: "resets", expr: `resets(requests_total[%dms])`, metrics: "requests_total", width: 8 * s.unit, widen: resetsError},

		{name: "quantile", expr: `histogram_quantile(0.99, rate(latency_bucket[%dms]))`, metrics: "latency_bucket", width: 4 * s.unit, family: "latency"},
		{name: "buckets", expr: `latency_bucket / ignoring (le) group_left latency_count`, metrics: "latency_.*", family: "latency"},
		{name: "mean", expr: `rate(latency_sum[%[1]dms]) / rate(latency_count[%[1]dms])`, metrics: "latency_(sum|count)", width: 4 * s.unit, family: "latency"},
		{name: "summary mean", expr: `pause_sum / pause_count`, metrics: "pause_.*", family: "pause"},
		{name: "summary quantiles", expr: `pause{quantile="0.9"} - ignoring (quantile) pause{quantile="0.5"}`, metrics: "pause", family: "pause"},
		{name: "native quantile", expr: `histogram_quantile(0.99, rate(size[%dms]))`, metrics: "size", width: 4 * s.unit},
		{name: "native rate", expr: `histogram_count(rate(size[%dms]))`, metrics: "size", width: 6 * s.unit, widen: s.rateError(6*s.unit, every, s.slow)},

		{name: "alert states", expr: `count by (instance) (ALERTS)`, metrics: "ALERTS", rule: true, family: "ALERTS"},
		{name: "firing", expr: `ALERTS{alertstate="firing"}`, metrics: "ALERTS", rule: true},
		{name: "recorded increase", expr: `instance:requests:increase`, metrics: "instance:requests:increase", recordedWidth: s.ruleRange(), rule: true, widen: s.rateError(s.ruleRange(), every, s.slow)},
		{name: "recorded counter", expr: `rate(instance:requests:sum[%dms])`, metrics: "instance:requests:sum", width: 10 * s.unit, rule: true, widen: s.rateError(10*s.unit, rules, recordedJitter)},
		{name: "recorded sum", expr: `rate(job:requests:sum[%dms])`, metrics: "job:requests:sum", width: 10 * s.unit, rule: true, widen: s.rateError(10*s.unit, rules, recordedJitter)},
	}
	for i, c := range all {
		if c.width > 0 {
			all[i].expr = fmt.Sprintf(c.expr, c.width)
		}
	}
	return all
}
