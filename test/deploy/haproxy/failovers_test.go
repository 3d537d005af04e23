// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package haproxy_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// source produces a series whose nth sample has the value n.
type source struct {
	series string
	// send hands over the nth sample, which has the timestamp ms. An error fails the test.
	send func(ctx context.Context, n, ms int64) error
	// retries returns how many requests have failed so far.
	retries func() float64
}

// testFailovers runs s through a killed leader, a paused leader and a lost quorum. Afterward, every
// node must have every sample. It returns their number.
func (s source) testFailovers(t *testing.T, c *local.Cluster) int64 {
	var sent atomic.Int64
	var stop atomic.Bool
	start := time.Now().UnixMilli()
	done := make(chan error, 1)
	go func() {
		var err error
		for tick := time.Tick(50 * time.Millisecond); err == nil && !stop.Load(); <-tick {
			n := sent.Add(1)
			err = s.send(t.Context(), n, start+n)
		}
		done <- err
	}()
	await := func(n *local.Server, expr string, want int64) {
		t.Helper()
		cl := n.Client().At(client.Linearizable)
		defer cl.Close()
		harness.Await(t, time.Minute, "samples on "+n.Name, func(ctx context.Context) error {
			if len(done) > 0 {
				require.NoError(t, <-done)
			}
			return cl.Expect(ctx, expr, float64(want))
		})
	}
	s.injectFailovers(t, c, func(n *local.Server) { await(n, fmt.Sprintf("%s > bool %d", s.series, sent.Load()), 1) })
	stop.Store(true)
	require.NoError(t, <-done)
	total := sent.Load()
	for i, cl := range harness.Clients(t, c.Nodes) {
		await(c.Nodes[i], s.series, total)
		require.NoError(t, cl.Expect(t.Context(), "count_over_time("+s.series+"[1h])", float64(total)))
		require.NoError(t, cl.Expect(t.Context(), "sum_over_time("+s.series+"[1h]) * 2 / "+fmt.Sprint(total+1), float64(total)))
	}
	t.Logf("%d samples, %v retries", total, s.retries())
	return total
}

// injectFailovers calls awaitProgress whenever the given node should receive new samples.
func (s source) injectFailovers(t *testing.T, c *local.Cluster, awaitProgress func(*local.Server)) {
	leader := harness.Leader(t, c)
	awaitProgress(leader)

	t.Log("kill the leader")
	require.NoError(t, leader.Kill())
	awaitProgress(c.Followers(leader)[0])
	harness.Start(t, c)

	t.Log("pause the leader")
	leader = harness.Leader(t, c)
	require.NoError(t, leader.Pause())
	awaitProgress(c.Followers(leader)[0])
	require.NoError(t, leader.Resume())
	awaitProgress(leader)

	// The remaining node is the leader, so writes that fail may still be committed later.
	t.Log("lose the quorum")
	leader = harness.Leader(t, c)
	for _, n := range c.Followers(leader) {
		require.NoError(t, n.Kill())
	}
	before := s.retries()
	harness.Await(t, time.Minute, "the sender to retry", func(context.Context) error {
		if n := s.retries() - before; n < 2 {
			return fmt.Errorf("%v retries", n)
		}
		return nil
	})
	harness.Start(t, c)
	awaitProgress(leader)
}
