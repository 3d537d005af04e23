// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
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
)

// breakFlushes makes the node's flushes fail until repair is called.
func (n *testNode) breakFlushes() (repair func()) {
	live := filepath.Join(n.cfg.Dir, "live")
	require.NoError(n.t, os.Rename(live, live+".moved"))
	require.NoError(n.t, os.WriteFile(live, nil, 0o666))
	repair = sync.OnceFunc(func() {
		require.NoError(n.t, os.Remove(live))
		require.NoError(n.t, os.Rename(live+".moved", live))
	})
	n.t.Cleanup(repair)
	return repair
}

// scrape commits one sample as a scrape of target i does.
func (n *testNode) scrape(i int) error {
	_, err := n.Requests.Propose(n.t.Context(), scrapeEntry(i))
	return err
}

func scrapeEntry(i int) []byte {
	e := entry.Append{Claim: entry.WriteOptions{Owner: "scraper"}}
	e.Series = append(e.Series, record.RefSeries{Labels: labels.FromStrings("__name__", "m", "i", fmt.Sprint(i))})
	e.Fresh.Add(0, storage.Sample{T: 1_000_000, V: 1})
	return e.Encode()
}

// startSmallCluster starts a cluster whose nodes freeze their memtable after every 20 samples.
func startSmallCluster(t *sim) (leader *testNode, followers []*testNode) {
	var nodes []*testNode
	for i := range 3 {
		cfg := cluster.Config{NodeID: fmt.Sprint("n", i), BootstrapExpect: 3}
		for _, n := range nodes {
			cfg.Peers = append(cfg.Peers, n.Roster.Address())
		}
		nodes = append(nodes, startNodeWith(t, cfg, 0, storage.Options{FreezeSamples: 20}, nil))
	}
	for _, n := range nodes {
		n.waitReady()
	}
	return leaderOf(t, nodes)
}

// Followers whose flushes are stuck keep storing entries and cause no election. One of them
// throttles nothing. A majority throttles external writes, but not scrapes.
func TestStalledFollowers(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, followers := startSmallCluster(t)
		term := leader.Roster.CurrentTerm()
		repairFirst := followers[0].breakFlushes()
		for i := range 200 {
			leader.mustWrite(i)
		}
		repairSecond := followers[1].breakFlushes()
		for i := 200; i < 550; i++ { // Far more batches than Raft can queue.
			require.NoError(t, leader.scrape(i))
		}
		time.Sleep(2 * time.Second)
		_, err := followers[0].write(t.Context(), 550)
		require.ErrorIs(t, err, cluster.ErrOverloaded)
		require.ErrorContains(t, err, "a majority of the nodes can flush")
		require.Equal(t, 1.0, leader.metric("deucalion_cluster_throttled_proposals_total"))

		repairFirst()
		repairSecond()
		for _, n := range followers {
			n.waitCount(550)
		}
		leader.mustWrite(550)
		require.Equal(t, term, leader.Roster.CurrentTerm())
	})
}

// A leader whose flush is behind rejects external writes while there is still room for scrapes. It
// stays the leader when those stall too.
func TestStalledLeader(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, followers := startSmallCluster(t)
		term := leader.Roster.CurrentTerm()
		repair := leader.breakFlushes()
		written := 0
		for ; !leader.fsm.Storage().FlushBehind(); written++ {
			leader.mustWrite(written)
		}
		_, err := followers[0].write(t.Context(), written)
		require.ErrorIs(t, err, cluster.ErrOverloaded)
		require.ErrorContains(t, err, "the leader can flush")
		require.NoError(t, followers[0].scrape(written))

		var scrapes sync.WaitGroup
		for i := range 200 {
			scrapes.Go(func() { assert.NoError(t, leader.scrape(written+1+i)) })
			time.Sleep(10 * time.Millisecond)
		}
		repair()
		scrapes.Wait()
		leader.waitCount(written + 201)
		require.Equal(t, term, leader.Roster.CurrentTerm())
	})
}

// A proposal that times out on a stalled leader does not claim that there is no leader.
func TestTimeoutOnStalledLeader(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, _ := startSmallCluster(t)
		leader.breakFlushes()
		var err error
		for i := 0; err == nil; i++ {
			require.Less(t, i, 1000)
			ctx, cancel := context.WithTimeout(t.Context(), cluster.DefaultElectionTimeout) // Before it is replaced.
			_, err = leader.Requests.Propose(ctx, scrapeEntry(i))
			cancel()
		}
		require.ErrorIs(t, err, cluster.ErrNoLeader)
		require.ErrorContains(t, err, "timed out waiting for the leader")
		require.NotContains(t, err.Error(), "no leader")
	})
}
