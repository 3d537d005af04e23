// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// readData has the series of Dashboards, with a pod for each gauge and an info metric for each
// instance. Each tenth instance also has the native histograms "ordered" and "late". One sample of
// "late" is out of order.
type readData struct {
	backlog
	late []prompb.TimeSeries // The samples that write has withheld.
}

func newReadData(instances int, span time.Duration) *readData {
	const lateBy, buckets = 45 * time.Minute, 60
	series, growth := dashboardSeries(instances)
	for i := range series {
		if growth[i] == 0 {
			pod := fmt.Sprintf("app%d-%05d", i%20, i/100*7919%100003)
			series[i].Labels = append(series[i].Labels, prompb.Label{Name: "pod", Value: pod})
		}
	}
	add := func(labels ...string) { series = append(series, prompb.TimeSeries{Labels: client.Labels(labels...)}) }
	for i := range instances {
		add("__name__", "target_info", "instance", fmt.Sprint("host-", i), "job", fmt.Sprint("job-", i%5),
			"version", fmt.Sprint("1.", i%7), "zone", fmt.Sprint("z", i%3))
	}
	floats := len(series)
	for i := range instances / 10 {
		// They are created in sorted order, so that Prometheus rounds their sums as Deucalion does.
		add("__name__", "ordered", "shard", fmt.Sprintf("%06d", i))
		add("__name__", "late", "shard", fmt.Sprintf("%06d", i))
	}

	d := &readData{backlog: backlog{series: series, end: time.Now().Truncate(time.Minute), span: span, interval: dashboardInterval}}
	rng := rand.New(rand.NewPCG(1, 0))
	counts := make([][buckets]int64, len(series)-floats)
	d.add = func(s *prompb.TimeSeries, i, k int, t int64) {
		switch {
		case i >= floats:
			h := []prompb.Histogram{growHistogram(rng, counts[i-floats][:], t)}
			if s.Labels[0].Value == "late" && t == d.end.Add(-lateBy).UnixMilli() {
				d.late = append(d.late, prompb.TimeSeries{Labels: s.Labels, Histograms: h})
			} else {
				s.Histograms = append(s.Histograms, h...)
			}
		case i >= len(growth):
			addFloat(s, t, 1)
		case growth[i] == 0:
			addFloat(s, t, rng.IntN(1<<12)<<12)
		default:
			addFloat(s, t, growth[i]*k+k/7)
		}
	}
	return d
}

// growHistogram raises the counts of the buckets, and returns them as a sample.
func growHistogram(rng *rand.Rand, counts []int64, t int64) prompb.Histogram {
	h := histogram.Histogram{Schema: 3, PositiveSpans: []histogram.Span{{Length: uint32(len(counts))}}}
	var previous int64
	for b := range counts {
		counts[b] += rng.Int64N(6)
		h.Count += uint64(counts[b])
		h.PositiveBuckets, previous = append(h.PositiveBuckets, counts[b]-previous), counts[b]
	}
	h.Sum = 30 * float64(h.Count)
	return prompb.FromIntHistogram(t, &h)
}

// writeLate comes after the queries of floats, which out-of-order samples would slow in Prometheus.
func (d *readData) writeLate(ctx context.Context, clients []*client.Client) error {
	return writeToAll(ctx, clients, d.late)
}

// writeFresh adds a current sample to each series, because federation omits older ones.
func (d *readData) writeFresh(ctx context.Context, clients []*client.Client) error {
	last := int(d.span / d.interval)
	return backlog{
		series: d.series, end: time.Now(), span: d.interval, interval: d.interval,
		add: func(s *prompb.TimeSeries, i, _ int, t int64) { d.add(s, i, last, t) },
	}.write(ctx, clients)
}
