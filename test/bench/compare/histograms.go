// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// HistogramOptions configures Histograms.
type HistogramOptions struct {
	Options
	Series, Buckets int
	Duration        time.Duration // For how long each query is repeated on each server.
}

const (
	histogramInterval = 15 * time.Second
	histogramSamples  = int(2 * time.Hour / histogramInterval)
	// lateSample is the position of the sample that arrives last. Every query reads it.
	lateSample      = histogramSamples * 5 / 8
	histogramConfig = "storage: {tsdb: {out_of_order_time_window: 1d}}\n"
)

// histogramMetrics have the same samples, but one sample of each series of "late" is out of order.
var histogramMetrics = []string{"ordered", "late"}

var histogramQueries = []string{
	`sum(rate(%s[5m]))`,
	`histogram_count(rate(%s[5m]))`,
	`sum(increase(%s[1h]))`,
	`resets(%s[1h])`,
	`histogram_quantile(0.9, rate(%s[5m]))`,
	`histogram_quantile(0.9, sum(rate(%s[5m])))`,
	`histogram_quantile(0.9, sum(increase(%s[1h])))`,
}

// Histograms prints the CPU time of range queries over native histograms, on one node and on a stock
// Prometheus.
func Histograms(ctx context.Context, o HistogramOptions) error {
	if o.Series < 1 || o.Buckets < 1 || o.Duration <= 0 {
		return fmt.Errorf("%w: series, buckets and duration must be positive", bench.ErrOptions)
	}
	dir := filepath.Join(o.Dir, "histograms")
	defer os.RemoveAll(dir)
	stock, err := local.NewStock(local.StockOptions{
		Bin: o.Stock, Dir: filepath.Join(dir, "stock"), Config: histogramConfig, Flags: []string{"--web.enable-remote-write-receiver"},
	})
	if err != nil {
		return err
	}
	defer stock.Close()
	configFile := filepath.Join(dir, "prometheus.yml")
	if err := os.WriteFile(configFile, []byte(histogramConfig), 0o644); err != nil {
		return err
	}
	o.Flags = append([]string{"--config.file=" + configFile}, o.Flags...)
	node, stop, err := o.newSingle(o.Bin, filepath.Join(dir, "ours"))
	if err != nil {
		return err
	}
	defer stop()
	servers, end := pair{stock.Server, node}, time.Now().Truncate(time.Minute)
	for _, s := range servers {
		if _, err := startAndWait(ctx, s); err != nil {
			return err
		}
		if err := writeHistograms(ctx, s, o, end); err != nil {
			return fmt.Errorf("write to %s: %w", s.Name, err)
		}
	}
	if err := servers.waitIdle(ctx); err != nil {
		return err
	}
	return timeHistograms(ctx, o, servers, end)
}

// growingHistograms returns the samples of a series without counter resets. The last is at end.
func growingHistograms(seed uint64, buckets int, end time.Time) []prompb.Histogram {
	rng, counts := rand.New(rand.NewPCG(seed, 0)), slices.Repeat([]int64{1}, buckets)
	samples := make([]prompb.Histogram, histogramSamples)
	for i := range samples {
		h := histogram.Histogram{Schema: 3, PositiveSpans: []histogram.Span{{Length: uint32(buckets)}}}
		var previous int64
		for b := range counts {
			counts[b] += rng.Int64N(3)
			h.Count += uint64(counts[b])
			h.PositiveBuckets, previous = append(h.PositiveBuckets, counts[b]-previous), counts[b]
		}
		h.Sum = 30 * float64(h.Count)
		samples[i] = prompb.FromIntHistogram(end.Add(time.Duration(i+1-len(samples))*histogramInterval).UnixMilli(), &h)
	}
	return samples
}

// writeHistograms advances all series together, because Prometheus treats a sample as out of order
// if it is an hour older than the newest one of any series.
func writeHistograms(ctx context.Context, s *local.Server, o HistogramOptions, end time.Time) error {
	c := s.Client()
	defer c.Close()
	requests := make([][]prompb.TimeSeries, histogramSamples+1)
	for pod := range o.Series {
		for i, h := range growingHistograms(uint64(pod), o.Buckets, end) {
			for _, name := range histogramMetrics {
				request := &requests[i]
				if name == "late" && i == lateSample {
					request = &requests[histogramSamples]
				}
				ls := client.Labels("__name__", name, "pod", fmt.Sprint(pod))
				*request = append(*request, prompb.TimeSeries{Labels: ls, Histograms: []prompb.Histogram{h}})
			}
		}
	}
	for _, request := range requests {
		if err := c.Write(ctx, request); err != nil {
			return err
		}
	}
	return c.Expect(ctx, "sum(count_over_time(late[1d]))", float64(o.Series*histogramSamples))
}

func timeHistograms(ctx context.Context, o HistogramOptions, servers pair, end time.Time) error {
	title := fmt.Sprintf("CPU (ms) per query, %d histograms of %d buckets", o.Series, o.Buckets)
	fmt.Fprintf(o.Out, "\n%-54s%12s%12s%8s\n", title, "Prometheus", "Deucalion", "ratio")
	var worst float64
	for _, query := range histogramQueries {
		for _, name := range histogramMetrics {
			expr := fmt.Sprintf(query, name)
			params := url.Values{
				"query": {expr}, "start": {fmt.Sprint(end.Add(-time.Hour).Unix())}, "end": {fmt.Sprint(end.Unix())}, "step": {histogramInterval.String()},
			}
			var ms [len(servers)]float64
			for i, s := range servers {
				cpu, err := cpuPerRequest(ctx, s, "/api/v1/query_range?"+params.Encode(), o.Duration)
				if err != nil {
					return fmt.Errorf("%s on %s: %w", expr, s.Name, err)
				}
				ms[i] = cpu.Seconds() * 1000
			}
			fmt.Fprintf(o.Out, "%-54s%12.1f%12.1f%8.2f\n", expr, ms[0], ms[1], ms[1]/ms[0])
			worst = max(worst, ms[1]/ms[0])
		}
	}
	fmt.Fprintf(o.Out, "%-78s%8.2f\n", "highest ratio", worst)
	return nil
}

// cpuPerRequest returns the mean CPU time that s spends on a request. It repeats the request for the
// duration d, because the kernel reports CPU time in steps of 10 ms.
func cpuPerRequest(ctx context.Context, s *local.Server, path string, d time.Duration) (time.Duration, error) {
	before, err := bench.ReadUsage(s.PID())
	if err != nil {
		return 0, err
	}
	requests := 0
	for start := time.Now(); requests == 0 || time.Since(start) < d; requests++ {
		if err := get(ctx, "http://"+s.Addr+path); err != nil {
			return 0, err
		}
	}
	after, err := bench.ReadUsage(s.PID())
	return (after.CPU - before.CPU) / time.Duration(requests), err
}
