// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package race_test

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// replicaCount is the number of HA replicas. They are numbered from 1.
const replicaCount = 2

// startLoad runs the HA replicas and a reader for each node until the test ends. They ignore errors,
// because the test stops nodes. checkWork and requireReadsServed show that they also succeed.
func (w *world) startLoad(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		all.Wait()
	})
	repeat := func(pause time.Duration, request func(ctx context.Context, i int)) {
		all.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
				request(ctx, i)
				cancel()
				time.Sleep(pause)
			}
		})
	}
	for replica := int64(1); replica <= replicaCount; replica++ {
		repeat(500*time.Millisecond, func(ctx context.Context, i int) {
			if w.silentReplica.Load() != replica {
				_ = w.clients[i%len(w.clients)].Write(ctx, replicaScrape(replica))
			}
		})
	}
	// The readers check the readiness too, so a stopping node takes them for a load balancer. It would
	// wait for an unknown one up to its limit, because they never stop sending.
	header := http.Header{"User-Agent": {"deucalion-haproxy"}}
	for _, c := range w.clients {
		repeat(150*time.Millisecond, func(ctx context.Context, i int) {
			reads := readRequests()
			if resp, err := c.Do(ctx, http.MethodGet, reads[i%len(reads)], header, nil); err == nil && resp.Err() == nil {
				w.servedReads.Store(i%len(reads), true)
			}
		})
	}
}

// replicaScrape returns a classic histogram, and the gauge ha_replica with the replica's number.
func replicaScrape(replica int64) (all []prompb.TimeSeries) {
	now := time.Now().UnixMilli()
	add := func(v int64, name string, more ...string) {
		all = append(all, prompb.TimeSeries{
			Labels:  client.Labels(slices.Concat([]string{"__name__", name}, more, []string{"replica", fmt.Sprint(replica)})...),
			Samples: []prompb.Sample{{Timestamp: now, Value: float64(v)}},
		})
	}
	add(replica, "ha_replica")
	add(now/2, "ha_seconds_bucket", "le", "1")
	add(now, "ha_seconds_bucket", "le", "+Inf")
	add(now, "ha_seconds_count")
	add(now, "ha_seconds_sum")
	return all
}

// readRequests returns requests that read the state of each feature.
func readRequests() []string {
	now := time.Now()
	old := url.Values{
		"query": {`count({__name__=~"old_.*"})`}, "step": {"600"},
		"start": {fmt.Sprint(now.Add(-historyStart).Unix())}, "end": {fmt.Sprint(now.Unix())},
	}
	return []string{
		"/api/v1/query?query=" + url.QueryEscape("histogram_quantile(0.9, rate(ha_seconds_bucket[1m]))"),
		"/api/v1/query?query=" + url.QueryEscape("sum by (code) (rate(http_requests_total[1m]))"),
		"/api/v1/query_range?" + old.Encode(),
		"/api/v1/targets", "/api/v1/targets/metadata", "/api/v1/scrape_pools", "/api/v1/metadata", "/api/v1/labels",
		"/api/v1/rules", "/api/v1/alerts", "/api/v1/alertmanagers", "/api/v1/cluster",
		"/api/v1/status/config", "/api/v1/status/runtimeinfo", "/api/v1/status/tsdb",
		"/federate?match[]=up", "/metrics", "/-/ready",
	}
}

func (w *world) requireReadsServed(t *testing.T) {
	t.Helper()
	for i, path := range readRequests() {
		_, served := w.servedReads.Load(i)
		require.True(t, served, "%s has never succeeded", path)
	}
}

// The history is older than the local retention, and ends too early for its last ranges to be
// uploaded before the first scrape.
const (
	historyStart = 12 * time.Hour
	historyEnd   = 4 * time.Hour
)

// writeHistory writes the metrics old_kept and old_deleted, and returns the number of samples of
// each.
func (w *world) writeHistory(t *testing.T) (samples int) {
	now := time.Now()
	for at := now.Add(-historyStart); at.Before(now.Add(-historyEnd)); at = at.Add(20 * time.Minute) {
		row := []prompb.Sample{{Timestamp: at.UnixMilli(), Value: 1}}
		harness.Await(t, deadline, "a write", func(ctx context.Context) error {
			return w.clients[0].Write(ctx, []prompb.TimeSeries{
				{Labels: client.Labels("__name__", "old_kept"), Samples: row},
				{Labels: client.Labels("__name__", "old_deleted"), Samples: row},
			})
		})
		samples++
	}
	return samples
}
