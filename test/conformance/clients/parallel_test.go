// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package clients_test

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// Like the OpenTelemetry Collector, the sender does not wait for one request before it sends the
// next. The requests that wait for a new leader then overtake each other.
func TestParallelSenderThroughFailover(t *testing.T) {
	const requests = 60
	c := harness.New(t)
	leader := harness.Leader(t, c)
	follower := harness.Clients(t, c.Followers(leader))[0]
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var sender errgroup.Group
	for i := range requests {
		if i == 5 {
			require.NoError(t, leader.Pause())
		}
		body, err := client.Encode([]prompb.TimeSeries{{
			Labels: client.Labels("__name__", "parallel"), Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}},
		}})
		require.NoError(t, err)
		sender.Go(func() error { return deliver(ctx, follower, body) })
		time.Sleep(100 * time.Millisecond)
	}
	err := sender.Wait()
	require.NoError(t, leader.Resume())
	require.NoError(t, err)
	require.NoError(t, follower.At(client.Linearizable).Expect(ctx, "count_over_time(parallel[1h])", requests))
}

// deliver sends a request as a sender does, which retries only after a server error.
func deliver(ctx context.Context, to *client.Client, body []byte) error {
	for {
		resp, err := to.WriteBody(ctx, body)
		if err != nil {
			return err
		}
		if resp.Status < http.StatusInternalServerError {
			return resp.Err()
		}
		time.Sleep(time.Second)
	}
}
