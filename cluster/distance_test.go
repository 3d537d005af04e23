// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// linksOf returns value for the flows between n and each other node, in both directions.
func linksOf[T any](n *testNode, nodes []*testNode, value T) map[simnet.Flow]T {
	links := map[simnet.Flow]T{}
	for _, other := range nodes {
		if other != n {
			links[simnet.Flow{From: n.ID(), To: other.ID()}] = value
			links[simnet.Flow{From: other.ID(), To: n.ID()}] = value
		}
	}
	return links
}

// scrapeFor commits 1,000 scrapes per second, spread over the nodes. Each must take less than limit.
func scrapeFor(t *sim, nodes []*testNode, duration, limit time.Duration) (count int) {
	var scrapes sync.WaitGroup
	defer scrapes.Wait()
	for ; count < int(duration.Milliseconds()) && !t.Failed(); count++ {
		i := count
		scrapes.Go(func() {
			start := time.Now()
			assert.NoError(t, nodes[i%len(nodes)].scrape(i))
			assert.Less(t, time.Since(start), limit)
		})
		time.Sleep(time.Millisecond)
	}
	return count
}

func TestReplicationKeepsUpWithDistantNode(t *testing.T) {
	for _, role := range []string{"follower", "leader"} {
		t.Run(role, func(t *testing.T) {
			simulate(t, func(t *sim) {
				nodes := startCluster(t, nil)
				leader, followers := leaderOf(t, nodes)
				far := map[string]*testNode{"follower": followers[0], "leader": leader}[role]
				t.net.SetLatency(linksOf(far, nodes, 75*time.Millisecond))
				term := leader.Roster.CurrentTerm()
				count := scrapeFor(t, nodes, 5*time.Second, time.Second)
				time.Sleep(500 * time.Millisecond)
				for _, n := range nodes {
					require.Equal(t, count, n.count(), n.ID())
					require.NoError(t, n.Ready())
				}
				require.Equal(t, term, leader.Roster.CurrentTerm())
			})
		})
	}
}

// The leader writes all waiting entries with one fsync.
func TestReplicationKeepsUpWithSlowDisks(t *testing.T) {
	simulate(t, func(t *sim) {
		t.hooks = func(_ string, h *cluster.Hooks) { h.BeforeWrite = func() { time.Sleep(100 * time.Millisecond) } }
		nodes := startCluster(t, nil)
		scrapeFor(t, nodes, 6*time.Second, 2*time.Second) // Smaller batches would fall behind by more.
	})
}

// A backlog that takes a slow link far longer than one RPC may last is delivered in parts.
func TestBacklogCrossesSlowLink(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, followers := leaderOf(t, nodes)
		const rate = 100_000
		t.net.SetBandwidth(linksOf(followers[0], nodes, rate))
		start, size := time.Now(), 0
		var last uint64
		for i := range 100 {
			var e entry.Append
			e.Series = append(e.Series, record.RefSeries{Labels: labels.FromStrings("__name__", "m", "i", fmt.Sprintf("%040000d", i))})
			e.Fresh.Add(0, storage.Sample{T: 1_000_000, V: 1})
			data := e.Encode()
			result, err := leader.Requests.Propose(t.Context(), data)
			require.NoError(t, err)
			last, size = result.Index, size+len(data)
		}
		require.Greater(t, size, 30*rate)
		ideal := time.Duration(size) * time.Second / rate
		time.Sleep(time.Until(start.Add(ideal * 5 / 4)))
		applied, _ := followers[0].fsm.Applied()
		require.GreaterOrEqual(t, applied, last)
	})
}

// A large scrape is one entry, which may take a slow link far longer than one RPC may last.
func TestLargeEntryCrossesSlowLink(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, followers := leaderOf(t, nodes)
		const rate, size = 600_000, 12_000_000
		t.net.SetBandwidth(linksOf(followers[0], nodes, rate))
		e := entry.Append{Claim: entry.WriteOptions{Values: map[string][]byte{"large": make([]byte, size)}}}
		result, err := leader.Requests.Propose(t.Context(), e.Encode())
		require.NoError(t, err)
		time.Sleep(size / rate * time.Second * 5 / 4)
		applied, _ := followers[0].fsm.Applied()
		require.GreaterOrEqual(t, applied, result.Index)
	})
}
