// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"os"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	churnTargetSeries = 2000
	// churnBatch is the number of samples of each series in a request. One would make the requests
	// cost several times as much as the flushes and compactions that the run is about.
	churnBatch = 10
	// churnPartition is the time range of the smallest blocks.
	churnPartition = 2 * time.Hour
	// churnSpan is long enough for the first partition to be compacted.
	churnSpan = churnPartition*3/2 + churnBatch*capacityInterval
)

// churnRun pushes hours of samples to one node as fast as it accepts them, and replaces targets
// meanwhile.
type churnRun struct {
	*capacityRun
	targets int
	churn   float64 // The share of the targets that is replaced per hour.
	start   time.Time

	node   *local.Server
	client *client.Client
}

// runWithChurn measures a churnRun. The caller must call close.
func (r *capacityRun) runWithChurn(ctx context.Context, churn float64) error {
	r.cleanups = append(r.cleanups, func() error { return os.RemoveAll(r.dir) })
	cluster, err := local.NewCluster(local.ClusterOptions{Bin: r.opts.Bin, Dir: r.dir, Nodes: 1, Flags: r.opts.Flags})
	if err != nil {
		return err
	}
	r.cleanups = append(r.cleanups, cluster.Close)
	node := cluster.Nodes[0]
	r.side.servers = []*meteredServer{{Server: node}}
	c := &churnRun{
		capacityRun: r, targets: r.shape.Targets(), churn: churn, node: node, client: node.Client(),
		start: time.Now().Add(-churnSpan).Truncate(churnPartition),
	}
	defer c.client.Close()
	c.client.HTTP.Timeout = r.patience
	for _, step := range []func(context.Context) error{r.startAll, c.pushAll, c.awaitCompaction, c.reportCosts, c.checkSamples} {
		if err := step(ctx); err != nil {
			return withLog(err, node)
		}
	}
	return nil
}

func (r *churnRun) pushAll(ctx context.Context) error {
	series := make([]prompb.TimeSeries, churnTargetSeries)
	for i := range series {
		series[i].Samples = make([]prompb.Sample, churnBatch)
		series[i].Labels = client.Labels(
			"__name__", fmt.Sprintf("app_m%d_total", i/20), "container", "main", "device", fmt.Sprint("dev", i%5), "instance", "",
			"job", "app", "mode", fmt.Sprint("mode", i/5%4), "namespace", "", "node", "", "pod", "")
	}
	var longest time.Duration
	for elapsed := time.Duration(0); elapsed < churnSpan; elapsed += churnBatch * capacityInterval {
		r.setSamples(series, elapsed)
		first := int(r.churn * elapsed.Hours() * float64(r.targets))
		for target := first; target < first+r.targets; target++ {
			setTargetLabels(series, target)
			began := time.Now()
			if err := r.push(ctx, series); err != nil {
				return err
			}
			longest = max(longest, time.Since(began))
		}
	}
	r.report("Longest wait for a write, seconds", longest.Seconds())
	return nil
}

// setSamples sets the samples that follow elapsed. Two of three series are constant.
func (r *churnRun) setSamples(series []prompb.TimeSeries, elapsed time.Duration) {
	for i, s := range series {
		for j := range s.Samples {
			at := elapsed + time.Duration(j)*capacityInterval
			value := float64(i % 1000)
			if i%3 == 0 {
				value = math.Floor(at.Seconds() * (value + 1) * 1.01)
			}
			s.Samples[j] = prompb.Sample{Timestamp: r.start.Add(at).UnixMilli(), Value: value}
		}
	}
}

func setTargetLabels(series []prompb.TimeSeries, target int) {
	values := map[string]string{
		"instance":  fmt.Sprintf("10.1.%d.%d:8080", target/250, target%250),
		"namespace": fmt.Sprint("team-", target%40),
		"node":      fmt.Sprintf("ip-10-0-%d.compute.internal", target%200),
		"pod":       fmt.Sprintf("service-%d-7d9f8b6c5-%05x", target/8, target),
	}
	for i, l := range series[0].Labels {
		value, ok := values[l.Name]
		if !ok {
			continue
		}
		for _, s := range series {
			s.Labels[i].Value = value
		}
	}
}

// push writes the series, and retries while the node asks for that because a flush is behind.
func (r *churnRun) push(ctx context.Context, series []prompb.TimeSeries) error {
	ctx, cancel := context.WithTimeout(ctx, r.patience)
	defer cancel()
	body, err := client.Encode(series)
	if err != nil {
		return err
	}
	for {
		resp, err := r.client.WriteBody(ctx, body)
		if err != nil {
			return err
		}
		if resp.Status != http.StatusServiceUnavailable {
			return resp.Err()
		}
		if err := sleep(ctx, time.Second); err != nil {
			return errors.Join(err, resp.Err())
		}
	}
}

// awaitCompaction flushes the last samples, which completes the first partition, and waits until
// the node has compacted blocks.
func (r *churnRun) awaitCompaction(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, r.patience)
	defer cancel()
	if _, err := r.client.Snapshot(ctx); err != nil {
		return err
	}
	for {
		m, err := r.client.Metrics(ctx)
		if err != nil || m.Sum("deucalion_storage_merges_total") > 0 {
			return err
		}
		if err := sleep(ctx, upInterval); err != nil {
			return fmt.Errorf("no blocks were compacted: %w", err)
		}
	}
}

func (r *churnRun) reportCosts(ctx context.Context) error {
	m, err := r.client.Metrics(ctx)
	if err != nil {
		return err
	}
	usage, err := bench.ReadUsage(r.node.PID())
	if err != nil {
		return err
	}
	flushes, compactions := m.Sum("deucalion_storage_flushes_total"), m.Sum("deucalion_storage_merges_total")
	r.report("Flushes", flushes)
	r.report("Seconds per flush", m.Sum("deucalion_storage_flush_seconds")/flushes)
	r.report("Compactions", compactions)
	r.report("Seconds per compaction", m.Sum("deucalion_storage_merge_seconds")/compactions)
	r.report("Seconds of write stalls", m.Sum("deucalion_storage_freeze_stall_seconds_total"))
	r.report("CPU time, seconds", usage.CPU.Seconds())
	r.report("Peak memory, MiB", bench.MiB(usage.Peak))
	r.report("Blocks, MiB", bench.MiB(int64(m.Sum("deucalion_storage_blocks_bytes"))))
	return nil
}

// checkSamples counts the samples of one series of each target.
func (r *churnRun) checkSamples(ctx context.Context) error {
	const query = `sum(count_over_time(app_m3_total{device="dev0",mode="mode0"}[1d]))`
	return r.client.Expect(ctx, query, float64(r.targets)*float64(churnSpan/capacityInterval))
}
