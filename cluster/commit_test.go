// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// syncs returns the number of writes to the node's log.
func (n *testNode) syncs() (count int) {
	families, err := n.cfg.Registerer.(*prometheus.Registry).Gather()
	require.NoError(n.t, err)
	for _, f := range families {
		if f.GetName() == "deucalion_raft_log_write_duration_seconds" {
			count = int(f.Metric[0].GetHistogram().GetSampleCount())
		}
	}
	require.NotZero(n.t, count)
	return count
}

// A follower that is not needed for the quorum syncs its log less often. That delays neither its
// reads nor any writes.
func TestSlowerFollowerSyncsLess(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, followers := leaderOf(t, startCluster(t, nil))
		near, far := followers[0], followers[1]
		t.net.SetLatency(map[simnet.Flow]time.Duration{{From: leader.ID(), To: far.ID()}: 200 * time.Microsecond})

		ctx, stop := context.WithCancel(t.Context())
		var writer sync.WaitGroup
		defer writer.Wait()
		defer stop()
		written, longest := 0, time.Duration(0)
		writer.Go(func() {
			for ; ctx.Err() == nil; written++ {
				start := time.Now()
				_, err := leader.write(t.Context(), written)
				assert.NoError(t, err)
				longest = max(longest, time.Since(start))
			}
		})

		nearBefore, farBefore := near.syncs(), far.syncs()
		time.Sleep(300 * time.Millisecond)
		require.Less(t, 2*(far.syncs()-farBefore), near.syncs()-nearBefore)

		for i := range 10 {
			time.Sleep(time.Duration(i) * time.Millisecond)
			index, err := far.Requests.ReadIndex(ctx)
			require.NoError(t, err)
			start := time.Now()
			require.NoError(t, far.fsm.Wait(ctx, index))
			require.Less(t, time.Since(start), 5*time.Millisecond, "a linearizable read must not wait for the follower's next batch")
		}

		t.net.Cut(false, simnet.Flow{From: leader.ID(), To: near.ID()})
		farBefore = far.syncs()
		time.Sleep(200 * time.Millisecond)
		require.Greater(t, far.syncs()-farBefore, 80, "the follower must sync at full rate once the quorum depends on it")
		t.net.Cut(false)
		stop()
		writer.Wait()
		require.Less(t, longest, 15*time.Millisecond)
		near.waitCount(written)
		far.waitCount(written)
	})
}

// scrapeTarget commits one scrape of a target with the given number of series and an interval of
// 15 s, and returns how long that took.
func (n *testNode) scrapeTarget(target, series int, at int64) time.Duration {
	b := n.fsm.NewBatch()
	defer b.Release()
	b.SetWriteOptions(entry.WriteOptions{Slot: entry.ScrapeSlot{Target: uint64(1 + target), By: 1, At: at, Every: 15_000}})
	for i := range series {
		b.Series(labels.FromStrings("__name__", "m", "target", strconv.Itoa(target), "i", strconv.Itoa(i)))
		b.Add(storage.Sample{T: at, V: 1})
	}
	start := time.Now()
	_, err := b.Commit(n.t.Context(), n.Requests)
	assert.NoError(n.t, err)
	return time.Since(start)
}

// The scrapes of all nodes share one sync, unless they have new series or are large.
func TestScrapesShareSyncs(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, _ := leaderOf(t, nodes)
		const targets, large = 9, 20_000
		for i := range targets {
			require.Less(t, nodes[i%3].scrapeTarget(i, 1, 1_000_000), 25*time.Millisecond, "new series")
		}
		leader.scrapeTarget(targets, large, 1_000_000)
		time.Sleep(5 * time.Second)
		require.Less(t, leader.scrapeTarget(targets, large, 1_015_000), 25*time.Millisecond, "a large scrape")

		time.Sleep(timeutil.Until(time.Second) + 100*time.Millisecond)
		before := leader.syncs()
		var scrapes sync.WaitGroup
		for i := range targets {
			scrapes.Go(func() { assert.Less(t, nodes[i%3].scrapeTarget(i, 1, 1_015_000), time.Second) })
			time.Sleep(20 * time.Millisecond)
		}
		scrapes.Wait()
		require.Equal(t, 1, leader.syncs()-before)
	})
}

// A rule's results and a small scrape reach the log before most of an earlier backlog.
func TestUrgentWriteOvertakesBacklog(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, followers := leaderOf(t, startCluster(t, nil))
		t.net.SetLatency(map[simnet.Flow]time.Duration{
			{From: leader.ID(), To: followers[0].ID()}: 10 * time.Millisecond,
			{From: leader.ID(), To: followers[1].ID()}: 10 * time.Millisecond,
		})
		write := func(mode entry.Mode, id, size int) uint64 {
			b := leader.fsm.NewBatch()
			defer b.Release()
			b.Series(labels.FromStrings("__name__", "m", "id", strconv.Itoa(id), "padding", strings.Repeat("x", size)))
			b.Add(storage.Sample{T: 1_000_000, V: 1})
			out, err := b.Commit(t.Context(), inMode{leader.Requests, mode})
			assert.NoError(t, err)
			return out.Index
		}
		const backlog, large = 64, 32 << 10
		before := write(entry.Mode{}, -1, 1)
		var writers sync.WaitGroup
		for id := range backlog {
			writers.Go(func() { write(entry.Mode{}, id, large) })
		}
		time.Sleep(5 * time.Millisecond)
		writers.Go(func() { assert.Less(t, write(entry.Mode{}, -2, 1), before+backlog/2) })
		index := write(entry.Mode{Urgent: true}, backlog, large)
		writers.Wait()
		require.Less(t, index, before+backlog/2)
		require.Equal(t, backlog+3, leader.samples())
	})
}

// A backlog that exhausts the limit on in-flight bytes does not hold up a rule's results. They have
// a limit of their own.
func TestUrgentWritesHaveSeparateInflightLimit(t *testing.T) {
	simulate(t, func(t *sim) {
		// This limit admits one entry at a time.
		leader, followers := leaderOf(t, startCluster(t, func(c *cluster.Config) { c.MaxInFlightBytes = 1 }))
		t.net.SetLatency(map[simnet.Flow]time.Duration{
			{From: leader.ID(), To: followers[0].ID()}: 20 * time.Millisecond,
			{From: leader.ID(), To: followers[1].ID()}: 20 * time.Millisecond,
		})
		const backlog = 100
		flood := func(mode entry.Mode, first int) error {
			var writers errgroup.Group
			for i := range backlog {
				writers.Go(func() error {
					_, err := leader.writeIn(t.Context(), mode, first+i)
					return err
				})
			}
			return writers.Wait()
		}
		before := leader.mustWrite(0)
		flooded := make(chan error)
		go func() { flooded <- flood(entry.Mode{}, backlog) }()
		time.Sleep(5 * time.Millisecond)
		index, err := leader.writeIn(t.Context(), entry.Mode{Urgent: true}, 1)
		require.ErrorIs(t, <-flooded, cluster.ErrOverloaded)
		require.NoError(t, err)
		require.Less(t, index, before+backlog/10)

		require.ErrorIs(t, flood(entry.Mode{Urgent: true}, 2*backlog), cluster.ErrOverloaded)
	})
}

// Rule evaluation starts with ConfirmLeader, and must see the scrapes that have finished by then.
func TestConfirmLeaderCommitsDeferredScrapes(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, _ := leaderOf(t, nodes)
		for i, n := range nodes {
			n.scrapeTarget(i, 1, 1_000_000)
		}
		time.Sleep(5 * time.Second)
		var scrapes sync.WaitGroup
		defer scrapes.Wait()
		for i, n := range nodes {
			scrapes.Go(func() { assert.Less(t, n.scrapeTarget(i, 1, 1_015_000), 25*time.Millisecond) })
		}
		time.Sleep(10 * time.Millisecond)
		require.Equal(t, 3, leader.samples())
		require.NoError(t, leader.Requests.ConfirmLeader(t.Context()))
		require.Equal(t, 6, leader.samples())
	})
}

// A scrape that the former leader has deferred is committed by its successor.
func TestDeferredScrapesSurviveTransfer(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, followers := leaderOf(t, nodes)
		for i, n := range nodes {
			n.scrapeTarget(i, 1, 1_000_000)
		}
		time.Sleep(5 * time.Second)
		var scrapes sync.WaitGroup
		for i, n := range nodes {
			scrapes.Go(func() { n.scrapeTarget(i, 1, 1_015_000) })
		}
		time.Sleep(10 * time.Millisecond)
		require.NoError(t, leader.Failover.TransferLeadership(t.Context(), followers[0].ID()))
		scrapes.Wait()
		require.Equal(t, 6, followers[0].samples())
	})
}
