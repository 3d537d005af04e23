// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// tally holds the statistics of one sender.
type tally struct {
	samples, bytes int
	latencies      []time.Duration // Latencies of acknowledged requests.
	errors         map[string]int
}

func (t *tally) add(samples, bytes int, latency time.Duration) {
	t.samples += samples
	t.bytes += bytes
	t.latencies = append(t.latencies, latency)
}

// Report is the result of a load.
type Report struct {
	Samples  int            // Number of acknowledged samples.
	Bytes    int            // Compressed size of the acknowledged requests.
	Requests int            // Number of acknowledged requests.
	Elapsed  time.Duration  // Time from the first request to the last response.
	P50, P99 time.Duration  // Latency quantiles of acknowledged requests.
	Max      time.Duration  // Maximum latency of acknowledged requests.
	Errors   map[string]int // Number of failures by description.
}

func newReport(tallies []tally, elapsed time.Duration) *Report {
	r := &Report{Elapsed: elapsed, Errors: map[string]int{}}
	var all []time.Duration
	for _, t := range tallies {
		r.Samples += t.samples
		r.Bytes += t.bytes
		all = append(all, t.latencies...)
		for what, n := range t.errors {
			r.Errors[what] += n
		}
	}
	slices.Sort(all)
	r.Requests = len(all)
	r.P50, r.P99, r.Max = quantile(all, 0.5), quantile(all, 0.99), quantile(all, 1)
	return r
}

// quantile returns the q-quantile of the sorted values, or 0 if there are none.
func quantile(sorted []time.Duration, q float64) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[min(int(q*float64(len(sorted))), len(sorted)-1)]
}

// PerSecond returns the number of acknowledged samples per second.
func (r *Report) PerSecond() float64 { return float64(r.Samples) / r.Elapsed.Seconds() }

// String formats the report as a few lines of text.
func (r *Report) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "acknowledged  %d samples in %d requests, %.1f s: %.0f samples/s\n",
		r.Samples, r.Requests, r.Elapsed.Seconds(), r.PerSecond())
	fmt.Fprintf(&b, "latency       p50 %s, p99 %s, max %s\n", round(r.P50), round(r.P99), round(r.Max))
	fmt.Fprintf(&b, "sent          %.1f bytes/sample\n", float64(r.Bytes)/float64(max(r.Samples, 1)))
	for _, what := range slices.Sorted(maps.Keys(r.Errors)) {
		fmt.Fprintf(&b, "errors        %s: %d\n", what, r.Errors[what])
	}
	return b.String()
}

func round(d time.Duration) time.Duration { return d.Round(10 * time.Microsecond) }
