// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// countingNetwork counts the writes to the connections that a node has opened.
type countingNetwork struct {
	transport.Network
	writes *atomic.Int64
}

func (n countingNetwork) Dial(ctx context.Context, address string) (net.Conn, error) {
	c, err := n.Network.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	return countingConn{c, n.writes}, nil
}

type countingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countingConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}

// The leader does not repeat the commit index at the pace of the commit timeout. That delays
// neither the next write nor the followers' knowledge of its commit.
func TestIdleClusterIsQuiet(t *testing.T) {
	simulate(t, func(t *sim) {
		const commitTimeout = 2 * time.Millisecond
		var writes atomic.Int64
		t.hooks = func(_ string, h *cluster.Hooks) {
			h.CommitTimeout, h.Network = commitTimeout, countingNetwork{h.Network, &writes}
		}
		leader, followers := leaderOf(t, startCluster(t, nil))
		// The first leader tasks write concurrently, so group commit expects a second writer once.
		time.Sleep(2 * time.Second)
		leader.mustWrite(-1)
		time.Sleep(3 * time.Second)
		before := writes.Load()
		time.Sleep(time.Second)
		require.Less(t, writes.Load()-before, int64(time.Second/commitTimeout)/2)

		for i := range 20 {
			time.Sleep(time.Duration(100+17*i) * time.Millisecond)
			start := time.Now()
			index := leader.mustWrite(i)
			require.Less(t, time.Since(start), 2*time.Millisecond)
			for _, f := range followers {
				require.NoError(t, f.fsm.Wait(t.Context(), index))
			}
			require.Less(t, time.Since(start), 3*time.Millisecond+2*commitTimeout)
		}
	})
}

// A restarted follower accepts the commit index in steps, and an idle leader does not pause between
// them.
func TestIdleLeaderDoesNotDelayReplay(t *testing.T) {
	simulate(t, func(t *sim) {
		t.hooks = func(_ string, h *cluster.Hooks) { h.CommitTimeout = 50 * time.Millisecond }
		leader, followers := leaderOf(t, startCluster(t, nil))
		noop := entry.EncodeNoop()
		for range 8000 {
			_, err := leader.Requests.Propose(t.Context(), noop)
			require.NoError(t, err)
		}
		index, f := leader.mustWrite(0), followers[0]
		require.NoError(t, f.fsm.Wait(t.Context(), index))
		f.crash()
		f.start()
		require.NoError(t, f.fsm.Wait(t.Context(), 100))
		start := time.Now()
		require.NoError(t, f.fsm.Wait(t.Context(), index))
		require.Less(t, time.Since(start), 2500*time.Millisecond)
	})
}
