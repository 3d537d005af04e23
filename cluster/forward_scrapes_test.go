// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// startScraping returns a cluster that knows one series of each target, just after a beat.
func startScraping(t *sim, targets int) (leader *testNode, followers []*testNode) {
	leader, followers = leaderOf(t, startCluster(t, nil))
	for i := range targets {
		leader.scrapeTarget(i, 1, 1_000_000)
	}
	time.Sleep(5*time.Second + timeutil.Until(time.Second) + 100*time.Millisecond)
	return leader, followers
}

func TestClientsDoNotWaitForTheBeat(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, followers := startScraping(t, 3)
		var scrapes sync.WaitGroup
		for i, n := range append(followers, leader) {
			scrapes.Go(func() { n.scrapeTarget(i, 1, 1_015_000) })
			time.Sleep(10 * time.Millisecond)
			start := time.Now()
			n.mustWrite(i)
			require.Less(t, time.Since(start), 10*time.Millisecond)
		}
		require.Equal(t, 6, leader.samples())
		scrapes.Wait()
		require.Equal(t, 9, leader.samples())
	})
}

func TestBadEntryFailsNoOtherScrape(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, followers := startScraping(t, 1)
		var scrapes sync.WaitGroup
		scrapes.Go(func() { followers[0].scrapeTarget(0, 1, 1_015_000) })
		_, err := followers[0].Requests.ProposeWith(t.Context(), []byte("bad"), entry.OnBeat(entry.ScheduleFor(time.Now(), time.Minute)))
		scrapes.Wait()
		require.ErrorIs(t, err, cluster.ErrBadEntry)
		require.Equal(t, 2, leader.samples())
	})
}

func TestCanceledScrapeIsNotForwarded(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, followers := startScraping(t, 0)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
		defer cancel()
		_, err := followers[0].writeIn(ctx, entry.OnBeat(entry.ScheduleFor(time.Now(), time.Minute)), 0)
		require.Error(t, err)
		time.Sleep(2 * time.Second)
		require.Zero(t, leader.samples())
	})
}

func TestRulesBarelyWaitForASlowFollower(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, followers := startScraping(t, 1)
		t.net.SetLatency(map[simnet.Flow]time.Duration{{From: leader.ID(), To: followers[0].ID()}: 2 * time.Second})
		var scrapes sync.WaitGroup
		defer scrapes.Wait()
		scrapes.Go(func() { followers[1].scrapeTarget(0, 1, 1_015_000) })
		time.Sleep(time.Millisecond)
		start := time.Now()
		require.NoError(t, leader.Requests.ConfirmLeader(t.Context()))
		require.Less(t, time.Since(start), 300*time.Millisecond)
		require.Equal(t, 2, leader.samples())
	})
}

func TestRuleGroupsShareSyncs(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, _ := startScraping(t, 0)
		const groups = 20
		w := entry.Writer{Among: &entry.Writers{}, Deadline: time.Now().Add(time.Second)}
		w.Among.Add(groups)
		before := leader.syncs()
		var commits sync.WaitGroup
		for i := range groups {
			commits.Go(func() {
				_, err := leader.writeIn(t.Context(), entry.Mode{Writer: w}, i)
				assert.NoError(t, err)
			})
			time.Sleep(3 * time.Millisecond)
		}
		commits.Wait()
		require.LessOrEqual(t, leader.syncs()-before, groups/4) // Raft may wake up before the last entry.
	})
}

// writeOnBeat is a write of a client that can wait, to a series that startScraping has created.
func (n *testNode) writeOnBeat(target int) error {
	b := n.fsm.NewBatch()
	defer b.Release()
	b.Series(labels.FromStrings("__name__", "m", "target", strconv.Itoa(target), "i", "0"))
	b.Add(storage.Sample{T: 1_015_000, V: 1})
	b.OfferToWait(entry.ScheduleFor(time.Now(), 15*time.Second))
	_, err := b.Commit(n.t.Context(), n.Requests)
	return err
}

func TestPeriodicWritesShareASyncWithScrapes(t *testing.T) {
	simulate(t, func(t *sim) {
		const writers = 12
		leader, followers := startScraping(t, writers+1)
		nodes, before := append(followers, leader), leader.syncs()
		var all sync.WaitGroup
		all.Go(func() { followers[0].scrapeTarget(writers, 1, 1_015_000) })
		for i := range writers {
			all.Go(func() { assert.NoError(t, nodes[i%3].writeOnBeat(i)) })
			time.Sleep(20 * time.Millisecond)
		}
		all.Wait()
		require.Equal(t, 2*(writers+1), leader.samples())
		require.LessOrEqual(t, leader.syncs()-before, 2) // Raft may wake up before the last entry.
	})
}

func TestRejectedWriteFailsNoScrape(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, followers := startScraping(t, 2)
		leader.Requests.CheckEntries(func(_ context.Context, data []byte) error {
			if entry.IsExternalAppend(data) {
				return cluster.ErrOverloaded
			}
			return nil
		})
		var scrapes sync.WaitGroup
		scrapes.Go(func() { followers[0].scrapeTarget(0, 1, 1_015_000) })
		err := followers[0].writeOnBeat(1)
		scrapes.Wait()
		require.ErrorIs(t, err, cluster.ErrOverloaded)
		require.Equal(t, 3, leader.samples())
	})
}

func TestWaitingWriteSurvivesTheLeader(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, followers := startScraping(t, 1)
		written := make(chan error)
		go func() { written <- followers[0].writeOnBeat(0) }()
		time.Sleep(100 * time.Millisecond)
		leader.crash()
		require.NoError(t, <-written)
		next, _ := leaderOf(t, followers)
		require.Equal(t, 2, next.samples())
	})
}
