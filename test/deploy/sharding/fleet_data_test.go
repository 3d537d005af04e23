// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sharding_test

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	fleetTargets  = 12
	fleetInterval = 30 * time.Second
	fleetScrapes  = 120 // Of each target in an hour.
)

// fleetTarget is the number of a simulated target.
type fleetTarget int

func (n fleetTarget) shard() int { return int(n) % fleetShards }

// isLate reports whether a scrape of the recent hour arrives after the later ones. Two targets
// have a gap until then, and one has no samples at all.
func (n fleetTarget) isLate(scrape int) bool {
	return n == 10 || n < 2 && 70 <= scrape && scrape < 84
}

func (f *fleet) writeOnTime(t *testing.T) {
	t.Helper()
	f.write(t, f.old, func(n fleetTarget, _ int) bool { return n.shard() != youngShard })
	f.write(t, f.recent, func(n fleetTarget, scrape int) bool {
		if n.shard() == youngShard {
			return scrape >= fleetScrapes-16
		}
		return !n.isLate(scrape)
	})
}

// write sends the selected scrapes of the hour before end to their shards and to Prometheus.
func (f *fleet) write(t *testing.T, end time.Time, selected func(n fleetTarget, scrape int) bool) {
	t.Helper()
	var all []prompb.TimeSeries
	var byShard [fleetShards][]prompb.TimeSeries
	for scrape := range fleetScrapes {
		for n := range fleetTarget(fleetTargets) {
			if !selected(n, scrape) {
				continue
			}
			// Target 0 has samples exactly on the steps and on the bounds of ranges.
			ms := end.Add(time.Duration(scrape-fleetScrapes)*fleetInterval).UnixMilli() + int64(n)*1300
			byShard[n.shard()] = append(byShard[n.shard()], n.samples(scrape, ms)...)
			all = append(all, n.samples(scrape, ms, "shard", fmt.Sprint(n.shard()))...)
		}
	}
	send := func(s *local.Server, series []prompb.TimeSeries) {
		c := s.Client()
		defer c.Close()
		await(t, "a write to "+s.Name, func(ctx context.Context) error { return c.Write(ctx, series) })
	}
	send(f.stock, all)
	for i, series := range byShard {
		if len(series) > 0 {
			send(f.shards[i].Nodes[0], series)
		}
	}
}

// samples returns the result of one scrape. Values differ between targets, so that topk has no ties.
func (n fleetTarget) samples(scrape int, ms int64, external ...string) (out []prompb.TimeSeries) {
	labels := func(name string, own ...string) []prompb.Label {
		target := []string{"__name__", name, "instance", fmt.Sprint("host", n), "job", []string{"api", "db"}[n%2], "zone", fmt.Sprint("z", n/4)}
		ls := client.Labels(slices.Concat(target, own, external)...)
		slices.SortFunc(ls, func(a, b prompb.Label) int { return strings.Compare(a.Name, b.Name) })
		return ls
	}
	add := func(v float64, name string, own ...string) {
		out = append(out, prompb.TimeSeries{Labels: labels(name, own...), Samples: []prompb.Sample{{Timestamp: ms, Value: v}}})
	}
	if n == 3 && scrape >= 110 { // The target is down.
		add(0, "up")
		add(math.Float64frombits(value.StaleNaN), "free_bytes")
		return out
	}
	uptime := scrape
	if n == 4 { // The target restarts.
		uptime %= 100
	}
	weight := float64(n + 1)
	count := float64(uptime*(uptime+50)) * weight
	add(1, "up")
	add(1, "build_info", "version", fmt.Sprint("v", n/5))
	add(20_000, "size_bytes")
	add(1000*weight-7.3*float64(scrape), "free_bytes")
	add(count, "requests_total", "code", "200")
	add(float64(uptime)*weight*weight, "requests_total", "code", "500")
	add(count, "latency_bucket", "le", "0.1")
	add(count*(weight+1), "latency_bucket", "le", "2.5")
	add(count*(weight+1.25), "latency_bucket", "le", "+Inf")

	exponential := &histogram.FloatHistogram{
		Schema: int32(n % 3), Count: count * (weight + 4), Sum: count * weight * 1.7, ZeroThreshold: 0.001, ZeroCount: count,
		PositiveSpans: []histogram.Span{{Offset: int32(n % 4), Length: 2}}, PositiveBuckets: []float64{2 * count, count * weight},
		NegativeSpans: []histogram.Span{{Length: 1}}, NegativeBuckets: []float64{count},
	}
	custom := &histogram.FloatHistogram{
		Schema: histogram.CustomBucketsSchema, Count: count * (weight + 1), Sum: count * weight * 300, CustomValues: []float64{100, 1000},
		PositiveSpans: []histogram.Span{{Length: 2}}, PositiveBuckets: []float64{count, count * weight},
	}
	return append(out,
		prompb.TimeSeries{Labels: labels("duration_seconds"), Histograms: []prompb.Histogram{prompb.FromFloatHistogram(ms, exponential)}},
		prompb.TimeSeries{Labels: labels("response_bytes"), Histograms: []prompb.Histogram{prompb.FromFloatHistogram(ms, custom)}})
}
