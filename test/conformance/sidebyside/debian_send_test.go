// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestRemoteWriteToPrometheus uses a stock Prometheus as the cluster's remote-write endpoint. It
// kills the leader repeatedly, once together with the endpoint. Prometheus rejects out-of-order
// samples, so any reordering shows up as data loss. Debian's version lacks remote write 2.0, and
// therefore needs an out-of-order window for the samples that a new leader repeats.
func TestRemoteWriteToPrometheus(t *testing.T) {
	t.Parallel()
	for name, receiver := range map[string]local.StockOptions{
		"current": {Bin: harness.BuildStock(t), Config: "{}"},
		"debian":  {Config: "storage: {tsdb: {out_of_order_time_window: 1h}}"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			receiver.Flags = []string{"--web.enable-remote-write-receiver"}
			sendThroughFailovers(t, harness.Stock(t, receiver))
		})
	}
}

// Debian's Prometheus rejects a whole request for one late sample, which the cluster stores by default.
func TestLateSamplesToPrometheus(t *testing.T) {
	t.Parallel()
	for name, bin := range map[string]string{"current": harness.BuildStock(t), "debian": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sink := harness.Stock(t, local.StockOptions{Bin: bin, Config: "{}", Flags: []string{"--web.enable-remote-write-receiver"}})
			file := filepath.Join(t.TempDir(), "prometheus.yml")
			require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, "remote_write: [{url: 'http://%s/api/v1/write'}]", sink.Addr), 0o644))
			c := harness.New(t, "--config.file="+file)
			node, receiver := harness.Clients(t, c.Nodes)[0], sink.Client()
			defer receiver.Close()
			awaitFirst(t, c, receiver)
			write := func(name string, ms int64) {
				series := prompb.TimeSeries{Labels: client.Labels("__name__", name), Samples: []prompb.Sample{{Timestamp: ms, Value: 1}}}
				require.NoError(t, node.Write(t.Context(), []prompb.TimeSeries{series}))
			}
			const rounds = 30
			for range rounds {
				write("parallel", time.Now().UnixMilli())
				write("parallel", time.Now().Add(-time.Minute).UnixMilli())
				write("bystander", time.Now().UnixMilli())
				time.Sleep(200 * time.Millisecond)
			}
			harness.Await(t, time.Minute, "the samples that are in order", func(ctx context.Context) error {
				return receiver.Expect(ctx, "count_over_time(bystander[1h])", rounds)
			})
		})
	}
}

func sendThroughFailovers(t *testing.T, sink *local.Stock) {
	file := filepath.Join(t.TempDir(), "prometheus.yml")
	config := fmt.Appendf(nil, "global: {external_labels: {cluster: main}}\nremote_write: [{url: 'http://%s/api/v1/write'}]\n", sink.Addr)
	require.NoError(t, os.WriteFile(file, config, 0o644))
	c := harness.New(t, "--config.file="+file)
	cl := sink.Client()
	defer cl.Close()

	// Only samples written after the leader has loaded the endpoint's configuration are sent.
	awaitFirst(t, c, cl)
	l := ledger.New("ship")
	w := l.StartWriters(ledger.Load{
		Targets: harness.Clients(t, c.Nodes), Writers: 1, Series: 20, Floats: true, Samples: 1, Interval: 20 * time.Millisecond, Seed: 1,
	})
	defer w.Stop()
	for round := range 4 {
		harness.Progress(t, l, 100)
		leader := harness.Leader(t, c)
		require.NoError(t, leader.Kill())
		if round == 2 {
			require.NoError(t, sink.Kill())
			harness.Progress(t, l, 100)
			require.NoError(t, sink.Start())
			harness.WaitReady(t, sink.Server)
		}
		harness.Progress(t, l, 100)
		harness.Start(t, c)
	}
	w.Finish()
	start := time.Now()
	harness.Await(t, 2*time.Minute, "all samples to reach the endpoint", func(ctx context.Context) error {
		all, err := cl.ReadAll(ctx)
		if err != nil {
			return err
		}
		got := client.Data{}
		for key, samples := range all {
			if strings.Contains(key, `run="ship"`) {
				got[strings.Replace(key, `cluster="main",`, "", 1)] = samples
			}
		}
		if found := l.Check(got, 5); len(found) > 0 {
			return fmt.Errorf("%w: %q", errNotYet, found)
		}
		return nil
	})
	t.Logf("%s; the last sample arrived %s after the last write", l.Summary(), time.Since(start).Round(time.Millisecond))
}

// awaitFirst writes samples to the cluster until one arrives at sink.
func awaitFirst(t *testing.T, c *local.Cluster, sink *client.Client) {
	t.Helper()
	to := c.Nodes[0].Client()
	defer to.Close()
	harness.Await(t, time.Minute, "the first sample to reach the endpoint", func(ctx context.Context) error {
		now := time.Now().UnixMilli()
		if err := to.Write(ctx, []prompb.TimeSeries{{
			Labels:  client.Labels("__name__", "first"),
			Samples: []prompb.Sample{{Timestamp: now, Value: 1}},
		}}); err != nil {
			return err
		}
		got, err := sink.ReadAll(ctx)
		if err == nil && got.Len() == 0 {
			err = errNotYet
		}
		return err
	})
}
