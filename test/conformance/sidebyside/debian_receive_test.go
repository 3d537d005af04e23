// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

var (
	// errNotStale is returned while a series is still being scraped.
	errNotStale = errors.New("series is not stale yet")
	// errNotYet is returned while a polled condition is not met.
	errNotYet = errors.New("not yet")
)

// TestRemoteWriteFromPrometheus covers the main use case. A stock Prometheus scrapes real targets
// and remote-writes to one node, while the leader is killed and restarted. At the end, every node
// must have exactly the same samples as Prometheus and return the same results to promtool.
func TestRemoteWriteFromPrometheus(t *testing.T) {
	t.Parallel() // The test mostly waits.
	c := harness.New(t)
	jobs := map[string][]string{"node": {newExporter(t).Addr}, "deucalion": nil}
	for _, n := range c.Nodes {
		jobs["deucalion"] = append(jobs["deucalion"], n.Addr)
	}
	stock := newScraper(t, c.Nodes[1], jobs)
	sc := stock.Client()
	t.Cleanup(sc.Close)

	awaitCount(t, sc, `count_over_time(up{job="node"}[1h])`, 60)
	leader := harness.Leader(t, c)
	t.Logf("killing the leader, %s", leader.Name)
	require.NoError(t, leader.Kill())
	awaitCount(t, sc, fmt.Sprintf(`count_over_time((up{instance=%q} == 0)[1h:1s])`, leader.Addr), 5)
	harness.Start(t, c)
	awaitCount(t, sc, `count_over_time(up{job="node"}[1h])`, 100)

	for job := range jobs {
		stock.setTargets(t, job, nil)
	}
	data := drained(t, sc)
	t.Logf("stock has %d samples of %d series", data.Len(), len(data))
	for _, n := range c.Nodes {
		cl := n.Client().At(client.Linearizable)
		got, err := cl.ReadAll(t.Context())
		cl.Close()
		require.NoError(t, err, n.Name)
		require.Empty(t, client.Diff(data, got, 20), "%s against stock", n.Name)
	}
	compareTools(t, append([]*local.Server{stock.Server}, c.Nodes...), data)
}

// awaitCount waits until expr evaluates to at least want on the stock Prometheus.
func awaitCount(t *testing.T, sc *client.Client, expr string, want float64) {
	t.Helper()
	harness.Await(t, 3*time.Minute, expr, func(ctx context.Context) error {
		r, err := sc.Query(ctx, expr, time.Now().UnixMilli())
		if err != nil {
			return err
		}
		if len(r.Series) != 1 {
			return fmt.Errorf("%w: %d series", errNotYet, len(r.Series))
		}
		v, err := strconv.ParseFloat(r.Series[0].Points[0].Value, 64)
		if err != nil {
			return err
		}
		if v < want {
			return fmt.Errorf("%w: %v of %v", errNotYet, v, want)
		}
		return nil
	})
}

// drained waits until all series are stale and the remote write queue is empty, and returns the
// data of the stock Prometheus. It fails the test if any sample was rejected or dropped.
func drained(t *testing.T, sc *client.Client) client.Data {
	t.Helper()
	var data client.Data
	harness.Await(t, 2*time.Minute, "the end of scraping", func(ctx context.Context) error {
		var err error
		if data, err = sc.ReadAll(ctx); err != nil {
			return err
		}
		return checkAllStale(data)
	})
	harness.Await(t, 2*time.Minute, "the queue to drain", func(ctx context.Context) error {
		m, err := sc.Metrics(ctx)
		if err != nil {
			return err
		}
		require.Zero(t, m.Sum("prometheus_remote_storage_samples_failed_total"), "samples rejected by the node")
		require.Zero(t, m.Sum("prometheus_remote_storage_samples_dropped_total"), "samples dropped by the sender")
		sent := m.Sum("prometheus_remote_storage_queue_highest_sent_timestamp_seconds")
		highest := m.Sum("prometheus_remote_storage_highest_timestamp_in_seconds")
		pending := m.Sum("prometheus_remote_storage_samples_pending")
		if pending > 0 || sent < highest {
			return fmt.Errorf("%w: %v samples pending, sent up to %v of %v", errNotYet, pending, sent, highest)
		}
		return nil
	})
	return data
}
