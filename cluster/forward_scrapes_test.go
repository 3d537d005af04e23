// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/coordination/beat"
	"github.com/deucaliondb/deucalion/internal/testkit/simnet"
	"github.com/deucaliondb/deucalion/internal/util/tick"
)

// startScraping returns a cluster that knows one series of each target, just after a beat.
func startScraping(t *sim, targets int) (leader *testNode, followers []*testNode) {
	leader, followers = leaderOf(t, startCluster(t, nil))
	for i := range targets {
		leader.scrapeTarget(i, 1, 1_000_000)
	}
	time.Sleep(5*time.Second + tick.Until(time.Second) + 100*time.Millisecond)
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
		_, err := followers[0].Propose(beat.WithSchedule(t.Context(), beat.For(time.Now(), time.Minute)), []byte("bad"))
		scrapes.Wait()
		require.ErrorIs(t, err, cluster.ErrBadEntry)
		require.Equal(t, 2, leader.samples())
	})
}

func TestCanceledScrapeIsNotForwarded(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, followers := startScraping(t, 0)
		ctx, cancel := context.WithTimeout(beat.WithSchedule(t.Context(), beat.For(time.Now(), time.Minute)), time.Second/2)
		defer cancel()
		_, err := followers[0].write(ctx, 0)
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
		require.NoError(t, leader.ConfirmLeader(t.Context()))
		require.Less(t, time.Since(start), 300*time.Millisecond)
		require.Equal(t, 2, leader.samples())
	})
}

func TestRuleGroupsShareSyncs(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, _ := startScraping(t, 0)
		const groups = 20
		w := beat.Writer{Among: &beat.Writers{}, Deadline: time.Now().Add(time.Second)}
		w.Among.Add(groups)
		before := leader.syncs()
		var commits sync.WaitGroup
		for i := range groups {
			commits.Go(func() {
				_, err := leader.write(beat.WithWriter(t.Context(), w), i)
				assert.NoError(t, err)
			})
			time.Sleep(3 * time.Millisecond)
		}
		commits.Wait()
		require.LessOrEqual(t, leader.syncs()-before, groups/4) // Raft may wake up before the last entry.
	})
}
