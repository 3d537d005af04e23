// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package pairs_test

import (
	"regexp"
	"strconv"
	"strings"
)

// The three servers scrape at different offsets, so their results at one instant are not equal.
// The cluster's result at time t must lie between the lowest and the highest result that the
// reference has from t-behind to t+ahead. It may only be missing if one of those is missing, and
// only be present if one is present. All numbers are in intervals:
//
//   - A target reads its values up to 0.9 after the timestamp, which is the scrape timeout.
//   - The newest sample of the reference is at most 1.5 old; see scrapes.regular.
//   - The newest sample of the cluster is at most 2.5 old: 1.5 at a failover, and one more if a
//     scrape is skipped because a counter would go back.
//
// So behind is 2.5+0.9 and ahead is 0.9+1.5, rounded up. A rule result is based on a sample that
// is up to 1.5+0.9 older than its own timestamp, which adds ruleSkew on both sides.
const behind, ahead, ruleSkew = 4, 3, 3

// patience is how long the cluster waits for a silent replica, in intervals: 1.5 and 10 seconds,
// counted from the arrival of its last sample. It cannot tell a dead replica from a lagging one that
// still reaches the target. So if only one replica has reported the end of a series or up == 0, a
// query for the present may show the previous state for that much longer. Later queries may not.
var patience = 2 + timely + (10_000+every-1)/every

// comparison is a query whose results must match those of the reference.
type comparison struct {
	// expr is the query. Its range is in intervals.
	expr string
	// terms is set if expr is a sum over several targets. It selects the terms of the sum. Each
	// target has its own offset, so the bounds of the sum are the sums of the terms' bounds.
	terms string
	// negated is true if expr has a result when its series has none.
	negated bool
	// churns is true if expr reads short-lived histograms. See firstScrapes.
	churns bool
	// ends is true if expr shows when a pod ends. See unendedPods.
	ends bool
	// rules is true if expr reads the results of rules.
	rules bool
	// tolerance widens the bounds of each term. Its argument is the longest scrape delay that was
	// measured in the range. Without it, only rounding errors are tolerated.
	tolerance func(delay float64) float64
	// slope is the highest growth per second of a counter that is compared directly.
	slope float64
}

// summedTargets are the targets that the sums of scraped series select.
var summedTargets = []int{2, 3, 4}

var comparisons = []comparison{
	// These are constants, unless a family mixes two scrapes or lacks part of one.
	{expr: `histogram_quantile(0.99, rate(pair_classic_bucket[6]))`},
	{expr: `histogram_quantile(0.5, pair_classic_bucket)`},
	{expr: `rate(pair_classic_sum[6]) / rate(pair_classic_count[6])`},
	{expr: `histogram_quantile(0.99, rate(pair_pod_classic_bucket[6]))`, churns: true},
	{expr: `histogram_quantile(0.99, rate(pair_native[6]))`},
	{expr: `pair_summary{quantile="0.99"} / ignoring (quantile) pair_summary{quantile="0.5"}`},
	{expr: `rate(pair_summary_sum[6]) / rate(pair_summary_count[6])`},
	{expr: `resets(pair_requests_total[6]) + resets(pair_native[6])`},

	{expr: `pair_requests_total`, slope: peakRate},
	{expr: `rate(pair_requests_total[10])`, tolerance: rateTolerance},
	{expr: `sum(rate(pair_requests_total{n=~"2|3|4"}[10]))`, terms: `rate(pair_requests_total{n=~"2|3|4"}[10])`, tolerance: rateTolerance},
	// A failover adds or removes at most one sample, and so does a skipped scrape.
	{expr: `count_over_time(pair_requests_total[10])`, tolerance: func(float64) float64 { return 2 }},

	{expr: `up`},
	{expr: `absent(pair_requests_total{n="2"})`, negated: true},
	// Nobody marks a pod of hiddenTarget as stale if it ends while replica b is down.
	{expr: `pair_pod_memory{n!="0"}`, ends: true},
	{expr: `sum(pair_pod_memory{n=~"2|3|4"})`, terms: `pair_pod_memory{n=~"2|3|4"}`, ends: true},

	{expr: `pair:ms:increase`, rules: true, tolerance: func(delay float64) float64 { return float64(every) * increaseError(delay) }},
	{expr: `pair:requests:sum`, rules: true},
	{expr: `resets(pair:requests:sum[3])`, rules: true},
	{expr: `ALERTS`, rules: true},
	{expr: `count by (alertname, n) (ALERTS)`, rules: true},
	{expr: `count(ALERTS)`, terms: `count by (alertname, n) (ALERTS)`, rules: true},
}

// increaseError returns by how many intervals' worth two increases over a range may differ.
// PromQL extrapolates only 0.5 into a gap at the edge of the range, so a gap of 2.5 loses 2. On each
// of the two servers, the delay shifts the first or the last value. Extrapolation magnifies that by
// up to 1.5.
func increaseError(delay float64) float64 { return 2 + 2*1.5*delay }

func rateTolerance(delay float64) float64 { return peakRate * increaseError(delay) / 10 }

var rangeSelector = regexp.MustCompile(`\[\d+\]`)

// lookback returns the range of a query in intervals, or 0.
func lookback(expr string) int64 {
	n, _ := strconv.ParseInt(strings.Trim(rangeSelector.FindString(expr), "[]"), 10, 64)
	return n
}

// promQL converts the ranges of a query to durations.
func promQL(expr string) string {
	return rangeSelector.ReplaceAllString(expr, "["+intervals(float64(lookback(expr)))+"]")
}
