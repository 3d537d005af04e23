// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	cardinalityJobs, cardinalityPods, cardinalityMetrics = 10, 2000, 500
	// cardinalityFlushes is the number of flushes within the hour that the page counts.
	cardinalityFlushes = 3
)

// Cardinality prints the response times of the cardinality page at a million series.
func Cardinality(ctx context.Context, o Options) error {
	dir := filepath.Join(o.Dir, "cardinality")
	defer os.RemoveAll(dir)
	node, stop, err := o.newSingle(o.Bin, dir)
	if err != nil {
		return err
	}
	defer stop()
	if _, err := startAndWait(ctx, node); err != nil {
		return err
	}
	c := node.Client()
	defer c.Close()
	start := time.Now().Truncate(time.Hour).Add(-time.Hour)
	fmt.Fprintf(o.Out, "%-24s%-40s%10s%10s%10s\n", "samples in", "selector", "median s", "worst s", "CPU s")
	for i := range cardinalityFlushes + 1 {
		if i > 0 {
			if _, err := c.Snapshot(ctx); err != nil {
				return err
			}
		}
		if err := writeMillionSeries(ctx, c, start.Add(time.Duration(i)*15*time.Minute)); err != nil {
			return err
		}
		if i > 0 && i < cardinalityFlushes {
			continue
		}
		if err := measureCardinality(ctx, o.Out, node, c); err != nil {
			return err
		}
	}
	return nil
}

// writeMillionSeries writes two samples of each series. A tenth of them have a unique label value.
func writeMillionSeries(ctx context.Context, c *client.Client, at time.Time) error {
	samples := []prompb.Sample{{Timestamp: at.UnixMilli()}, {Timestamp: at.Add(10 * time.Minute).UnixMilli(), Value: 1}}
	var request []prompb.TimeSeries
	for pod := range cardinalityPods {
		for metric := range cardinalityMetrics {
			id := metric % 10
			if id == 0 {
				id = pod*cardinalityMetrics + metric
			}
			request = append(request, prompb.TimeSeries{Samples: samples, Labels: client.Labels(
				"__name__", fmt.Sprint("metric_", metric), "id", fmt.Sprint("id-", id), "instance", fmt.Sprintf("10.0.%d.%d:8080", pod/250, pod%250),
				"job", fmt.Sprint("job-", pod%cardinalityJobs), "namespace", fmt.Sprint("team-", pod%12), "pod", fmt.Sprint("pod-", pod))})
		}
		if pod%10 == 9 {
			if err := c.Write(ctx, request); err != nil {
				return err
			}
			request = request[:0]
		}
	}
	return nil
}

func measureCardinality(ctx context.Context, out io.Writer, node *local.Server, c *client.Client) error {
	time.Sleep(3 * time.Second) // The node indexes and sorts new series on a timer.
	if err := waitIdle(ctx, []*local.Server{node}); err != nil {
		return err
	}
	var stored struct{ Blocks []struct{} }
	if err := c.Data(ctx, "/api/v1/status/tsdb/blocks", nil, &stored); err != nil {
		return err
	}
	for _, step := range []struct {
		match  string
		series int
	}{
		{"{}", cardinalityPods * cardinalityMetrics},
		{`{job="job-1"}`, cardinalityPods * cardinalityMetrics / cardinalityJobs},
		{`metric_0{job="job-1"}`, cardinalityPods / cardinalityJobs},
	} {
		var wall, cpu []float64
		for range 3 {
			var s querier.CardinalityStatus
			began := time.Now()
			used, err := cpuDuring(node, func() error {
				return c.Data(ctx, "/api/v1/status/tsdb", url.Values{"match[]": {step.match}, "focusLabel": {"job"}, "limit": {"20"}}, &s)
			})
			if err != nil {
				return err
			}
			if s.TotalSeries != step.series {
				return fmt.Errorf("%s has %d series, want %d", step.match, s.TotalSeries, step.series)
			}
			wall, cpu = append(wall, time.Since(began).Seconds()), append(cpu, used.Seconds())
		}
		place := fmt.Sprintf("memory and %d blocks", len(stored.Blocks))
		fmt.Fprintf(out, "%-24s%-40s%10.2f%10.2f%10.2f\n", place, step.match, median(wall), slices.Max(wall), median(cpu))
	}
	return nil
}
