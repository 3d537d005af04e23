// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/testkit/simdisk"
)

// A single node must be ready before an election timeout would have expired, which takes a second.
// The test uses the fastest of several starts, because the machine may be busy.
func TestSingleNodeIsReadyAtOnce(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{})
		n.waitReady()
		n.writeMany(0, 50)
		require.NotEmpty(t, n.ClusterID())
		id := n.ID()
		best := time.Hour
		for range 3 {
			n.stop()
			start := time.Now()
			n.start()
			n.waitReady()
			best = min(best, time.Since(start))
		}
		require.Less(t, best, time.Second)
		require.Equal(t, id, n.ID(), "the node ID must survive a restart")
		require.Equal(t, 50, n.count())

		n.writeMany(50, 60)
		n.crash()
		n.start()
		n.waitReady()
		require.Equal(t, 60, n.count(), "the log must be replayed before the node is ready")
	})
}

// After the leader crashes, a new one is elected quickly, and AwaitAll does not wait for the old
// one.
func TestLeaderCrash(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, rest := leaderOf(t, nodes)
		leader.crash()
		start := time.Now()
		index := rest[0].mustWrite(20)
		// Allows for two elections, in case the first is a split vote.
		require.Less(t, time.Since(start), 8*time.Second)
		away, err := rest[1].Requests.AwaitAll(t.Context(), index, "")
		require.NoError(t, err)
		require.Equal(t, []string{leader.ID()}, away)
	})
}

// Writes through the followers succeed while the leader shuts down gracefully.
func TestLeaderStopsGracefully(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, rest := leaderOf(t, nodes)
		var wg sync.WaitGroup
		wg.Go(leader.stop)
		for i := range 40 {
			ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
			_, err := rest[i%2].write(ctx, i)
			cancel()
			require.NoError(t, err)
		}
		wg.Wait()
		_, err := leader.write(context.Background(), 99)
		require.ErrorIs(t, err, cluster.ErrStopped)
		leader.start()
		leader.waitReady()
		leader.waitCount(40)
	})
}

// A leader that cannot transfer its leadership skips the snapshot at shutdown, because all writes
// would have to wait for it.
func TestLeaderStopsWithoutHandingOver(t *testing.T) {
	simulate(t, func(t *sim) {
		released := make(chan struct{})
		nodes := startCluster(t, func(c *cluster.Config) {
			c.Hooks.Snapshot = func() error { <-released; return nil }
		})
		leader, rest := leaderOf(t, nodes)
		leader.HoldTransfer(true)
		release := sync.OnceFunc(func() { close(released) })
		defer release()
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			leader.stop()
		}()
		rest[0].eventually("a new leader is elected", func() bool {
			id, ok := rest[0].Roster.Leader()
			return ok && id != leader.ID()
		})
		rest[0].mustWrite(1)
		release()
		<-stopped
	})
}

// All nodes restart with new addresses. Each is configured with one stale peer address and at most
// one valid one.
func TestAllNodesWithNewAddresses(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		nodes[0].writeMany(0, 30)
		for _, n := range nodes {
			n.crash()
		}
		for i, n := range nodes {
			n.cfg.Peers = []string{"127.0.0.1:1"}
			if i > 0 {
				n.cfg.Peers = append(n.cfg.Peers, nodes[0].Roster.Address())
			}
			n.start()
		}
		for i, n := range nodes {
			n.waitReady()
			n.waitCount(30 + i)
			n.mustWrite(30 + i)
			n.waitCount(30 + i + 1)
		}
	})
}

// After a restart, the replay must begin right after the snapshot. Replaying an older append would
// bring back samples that a later delete in the snapshot has removed.
func TestReplayBeginsAtTheSnapshot(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{Settings: func() entry.Settings { return entry.Settings{OutOfOrderWindow: time.Hour} }})
		n.waitReady()
		require.Eventually(t, func() bool { return n.fsm.Settings().OutOfOrderWindow > 0 }, 30*time.Second, 5*time.Millisecond)
		for i := range 4 {
			n.mustWrite(i)
			_, err := n.Requests.Propose(t.Context(), entry.EncodeDelete(entry.Delete{
				ID: fmt.Sprint("delete-", i), Mint: 0, Maxt: 1 << 40,
				Selectors: [][]*labels.Matcher{{labels.MustNewMatcher(labels.MatchEqual, "__name__", "m")}},
			}))
			require.NoError(t, err)
			require.Zero(t, n.samples())
			require.NoError(t, n.Snapshot(t.Context()))
			if i%2 == 0 {
				n.crash()
			} else {
				n.stop()
			}
			n.start()
			n.waitReady()
			require.Zero(t, n.samples(), "deleted samples reappeared after a restart")
		}
	})
}

// samples returns the number of float samples in the node's local state.
func (n *testNode) samples() (count int) {
	n.t.Helper()
	all, err := n.dump(labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+"))
	require.NoError(n.t, err)
	for _, row := range all {
		count += len(row)
	}
	return count
}

// lateTimer is a context whose deadline has passed but whose timer has not fired yet, as can happen
// on a busy machine.
type lateTimer struct {
	context.Context // Is canceled some time after deadline.
	deadline        time.Time
}

func (c lateTimer) Deadline() (time.Time, bool) { return c.deadline, true }

// A proposal whose deadline has passed never reaches the log, so it must not be acknowledged.
func TestProposeAfterItsDeadline(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{NodeID: "n0"})
		n.waitReady()
		fires, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		ctx := lateTimer{fires, time.Now().Add(-time.Microsecond)}
		_, err := n.Requests.Propose(ctx, entry.EncodeNoop())
		require.ErrorIs(t, err, cluster.ErrNoLeader)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		_, err = n.write(ctx, 1)
		require.Error(t, err)
		require.Zero(t, n.count())
	})
}

// A load balancer must notice that two nodes have crashed before it gives up the last one.
func TestLastNodeStaysReadyBriefly(t *testing.T) {
	simulate(t, func(t *sim) {
		leader, rest := leaderOf(t, startCluster(t, nil))
		last := rest[0]
		time.Sleep(30 * time.Second)
		leader.crash()
		rest[1].crash()
		crashed := time.Now()
		require.Eventually(t, func() bool { return last.Ready() != nil }, 30*time.Second, 10*time.Millisecond)
		require.WithinRange(t, time.Now(), crashed.Add(time.Second), crashed.Add(1500*time.Millisecond))
	})
}

// A node without a quorum becomes unready long before it exceeds MaxStaleness.
func TestReadyNeedsQuorum(t *testing.T) {
	simulate(t, func(t *sim) {
		const stale = 10 * time.Minute
		nodes := startCluster(t, func(c *cluster.Config) { c.MaxStaleness = stale })
		_, rest := leaderOf(t, nodes)
		rest[0].crash()
		leader, rest := leaderOf(t, nodes)
		leader.waitReady()
		require.Eventually(t, func() bool { return leader.metric("deucalion_raft_voters_heard") == 2 }, 30*time.Second, 10*time.Millisecond)
		leader.waitReady()
		rest[0].crash()
		require.Eventually(t, func() bool { return leader.Ready() != nil }, 30*time.Second, 10*time.Millisecond)
		require.ErrorIs(t, leader.Ready(), cluster.ErrNotReady)
		require.ErrorContains(t, leader.Ready(), "1 of 3 voters are available")
		require.Less(t, leader.Requests.Staleness(), stale)
		rest[0].start()
		leader.waitReady()
	})
}

// All nodes repeatedly lose power under load. Every acknowledged write must survive.
func TestPowerLoss(t *testing.T) {
	simulate(t, func(t *sim) {
		disks := map[string]*simdisk.Disk{}
		nodes := startCluster(t, func(c *cluster.Config) {
			d := simdisk.New()
			disks[c.NodeID] = d
			c.LogSegmentBytes = 64 << 10
			c.OnFatal = func(error) {} // The log disk is expected to fail.
			c.Hooks.LogFiles = d
		})
		// All nodes restart together, so they must keep their addresses to find each other.
		for _, n := range nodes {
			n.cfg.ListenAddress = n.Roster.Address()
		}
		for round := range 3 {
			next := make(chan int)
			ctx, cancel := context.WithCancel(t.Context())
			var wg sync.WaitGroup
			var mu sync.Mutex
			have := map[int]bool{}
			for w := range 6 {
				wg.Go(func() {
					for i := range next {
						if _, err := nodes[w%3].write(ctx, i); err == nil {
							mu.Lock()
							have[i] = true
							mu.Unlock()
						}
					}
				})
			}
			i := round * 1_000_000
			var fail <-chan time.Time // Armed by the first acknowledged write.
			for end, running := time.Now().Add(30*time.Second), true; running && time.Now().Before(end); {
				select {
				case next <- i:
					i++
				case <-fail:
					running = false
				case <-time.After(100 * time.Millisecond):
				}
				mu.Lock()
				if fail == nil && len(have) > 0 {
					fail = time.After(400 * time.Millisecond)
				}
				mu.Unlock()
			}
			for _, d := range disks {
				d.CutPower()
			}
			close(next)
			cancel()
			wg.Wait()
			lost := 0
			for _, n := range nodes {
				n.crash()
				n1, err := disks[n.cfg.NodeID].DropUnsynced(n.cfg.Dir, n.cfg.Dir)
				require.NoError(t, err)
				lost += n1
			}
			for _, n := range nodes {
				disks[n.cfg.NodeID] = simdisk.New()
				n.cfg.Hooks.LogFiles = disks[n.cfg.NodeID]
				n.start()
			}
			require.NotEmpty(t, have)
			for _, n := range nodes {
				n.waitReady()
				all, err := n.dump(labels.MustNewMatcher(labels.MatchEqual, "__name__", "m"))
				require.NoError(t, err)
				for i := range have {
					key := labels.FromStrings("__name__", "m", "i", fmt.Sprint(i)).String()
					require.Contains(t, all, key, "round %d: an acknowledged write was lost on %s", round, n.ID())
				}
			}
			t.Logf("round %d: %d writes acknowledged, %d unsynced file changes discarded", round, len(have), lost)
		}
	})
}
