// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package haproxy_test

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// oneEvent is an OTLP request with deltas of a counter and a histogram, given their timestamps.
const oneEvent = `{"resourceMetrics": [{"scopeMetrics": [{"metrics": [
	{"name": "events", "sum": {"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [{%[1]s, "asInt": "1"}]}},
	{"name": "sizes", "exponentialHistogram": {"aggregationTemporality": 1, "dataPoints": [
		{%[1]s, "count": "1", "sum": 2, "positive": {"bucketCounts": ["1"]}}]}}]}]}]}`

// Each delta must be counted exactly once, and the sums must never reset.
func TestOTLPDeltasThroughFailovers(t *testing.T) {
	t.Parallel()
	c := harness.New(t, "--web.enable-otlp-receiver", "--enable-feature=otlp-deltatocumulative")
	cl := harness.StartBalancer(t, c.Nodes).Client()
	defer cl.Close()
	var retries atomic.Int64
	export := func(ctx context.Context, body []byte) error {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
		defer cancel()
		var resp *client.Response
		err := local.Poll(ctx, func(ctx context.Context) (err error) {
			resp, err = cl.Do(ctx, http.MethodPost, "/api/v1/otlp/v1/metrics", http.Header{"Content-Type": {"application/json"}}, body)
			if err == nil && resp.Status >= http.StatusBadGateway {
				err = resp.Err()
			}
			if err != nil {
				retries.Add(1)
			}
			return err
		})
		if err == nil && string(resp.Body) != "{}" {
			return fmt.Errorf("status %d: %s", resp.Status, resp.Body)
		}
		return err
	}
	total := source{
		series: "events_total",
		send: func(ctx context.Context, _, ms int64) error {
			body := fmt.Appendf(nil, oneEvent, fmt.Sprintf(`"startTimeUnixNano": "%d", "timeUnixNano": "%d"`, (ms-1)*1e6, ms*1e6))
			if err := export(ctx, body); err != nil {
				return err
			}
			return export(ctx, body) // As if the response had been lost.
		},
		retries: func() float64 { return float64(retries.Load()) },
	}.testFailovers(t, c)
	for _, node := range harness.Clients(t, c.Nodes) {
		require.NoError(t, node.Expect(t.Context(), "histogram_count(sizes)", float64(total)))
	}
}
