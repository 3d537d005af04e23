// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/testkit/simdisk"
	"github.com/deucaliondb/deucalion/internal/testkit/simnet"
)

// A node on its own waits for nobody: it is ready before anyone would begin an election, which takes a second. The best of
// several starts counts, for the machine may be busy.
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
		require.Equal(t, id, n.ID(), "the id is kept")
		require.Equal(t, 50, n.count())

		n.writeMany(50, 60)
		n.crash()
		n.start()
		n.waitReady()
		require.Equal(t, 60, n.count(), "the log is replayed before the node is ready")
	})
}

// Reads on every node see what was acknowledged before on any.
func TestReadIndexSeesEarlierWrites(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		for i := range 60 {
			nodes[i%3].mustWrite(i)
			r := nodes[(i+1)%3]
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			index, err := r.ReadIndex(ctx)
			require.NoError(t, err)
			require.NoError(t, r.fsm.Wait(ctx, index))
			require.Equal(t, i+1, r.count())
			cancel()
		}
	})
}

// Others lead soon after a leader has died, and nobody waits for it.
func TestLeaderLost(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, rest := leaderOf(t, nodes)
		leader.crash()
		start := time.Now()
		index := rest[0].mustWrite(20)
		require.Less(t, time.Since(start), 8*time.Second) // two elections, should the first have no winner
		away, err := rest[1].AwaitAll(t.Context(), index, "")
		require.NoError(t, err)
		require.Equal(t, []string{leader.ID()}, away)
	})
}

// A graceful stop of the leader costs the others' clients nothing but a retry.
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

// A leader that stops and cannot hand over makes no snapshot first: all writes would wait for that.
func TestLeaderStopsWithoutHandingOver(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		leader, rest := leaderOf(t, nodes)
		leader.HoldTransfer(true)
		release := leader.HoldSnapshots()
		defer release()
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			leader.stop()
		}()
		rest[0].eventually("another leader", func() bool {
			id, ok := rest[0].Leader()
			return ok && id != leader.ID()
		})
		rest[0].mustWrite(1)
		release()
		<-stopped
	})
}

// All nodes come back at once with new addresses; each knows only one stale peer address and one good one.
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
				n.cfg.Peers = append(n.cfg.Peers, nodes[0].Address())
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

// After a restart the log is replayed from the snapshot on, and from nowhere before: an append that the snapshot has
// would bring back what a delete in the snapshot has removed.
func TestReplayBeginsAtTheSnapshot(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{Settings: func() entry.Settings { return entry.Settings{OutOfOrderWindow: time.Hour} }})
		n.waitReady()
		require.Eventually(t, func() bool { return n.fsm.Settings().OutOfOrderWindow > 0 }, 30*time.Second, 5*time.Millisecond)
		for i := range 4 {
			n.mustWrite(i)
			_, err := n.Propose(t.Context(), entry.EncodeDelete(entry.Delete{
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
			require.Zero(t, n.samples(), "deleted samples are back after a restart")
		}
	})
}

// samples counts what this node has.
func (n *testNode) samples() (count int) {
	n.t.Helper()
	all, err := n.dump(labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+"))
	require.NoError(n.t, err)
	for _, row := range all {
		count += len(row)
	}
	return count
}

// lateTimer is a context whose deadline has passed and whose timer has not fired yet, as on a busy machine.
type lateTimer struct {
	context.Context // fires
	deadline        time.Time
}

func (c lateTimer) Deadline() (time.Time, bool) { return c.deadline, true }

// A proposal that comes too late is not acknowledged: it is not in the log. Found by TestPartitions.
func TestProposeAfterItsDeadline(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{NodeID: "n0"})
		n.waitReady()
		fires, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		ctx := lateTimer{fires, time.Now().Add(-time.Microsecond)}
		_, err := n.Propose(ctx, entry.EncodeNoop())
		require.ErrorIs(t, err, cluster.ErrNoLeader)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		_, err = n.write(ctx, 1)
		require.Error(t, err)
		require.Zero(t, n.count())
	})
}

// pendingTwice refuses the first two snapshots as Raft does when a change of the configuration is not applied yet.
func pendingTwice(c *cluster.Config) (asked *atomic.Int64) {
	asked = new(atomic.Int64)
	c.Hooks.Snapshot = func() error {
		if asked.Add(1) <= 2 {
			return errors.New("cannot take snapshot now, wait until the configuration entry at 9 has been applied (have applied 8)")
		}
		return nil
	}
	return asked
}

// A snapshot that a change of the configuration has kept Raft from making is still due: no more log is needed for it.
func TestSnapshotAfterAConfigurationChange(t *testing.T) {
	simulate(t, func(t *sim) {
		cfg := cluster.Config{NodeID: "n0", SnapshotLogBytes: 64 << 10}
		asked := pendingTwice(&cfg)
		n := startNode(t, cfg)
		n.waitReady()
		for i := 0; asked.Load() == 0; i++ {
			n.fill(i, i+1)
			time.Sleep(time.Second)
		}
		n.eventually("a snapshot", func() bool { return n.metric("deucalion_raft_snapshots_total") > 0 })
		require.Len(t, n.snapshotDirs(), 1, "nothing else counts as one")
	})
}

// The last one of a node that stops is made, too.
func TestSnapshotAtTheStopAfterAConfigurationChange(t *testing.T) {
	simulate(t, func(t *sim) {
		cfg := cluster.Config{NodeID: "n0"}
		asked := pendingTwice(&cfg)
		n := startNode(t, cfg)
		n.waitReady()
		n.mustWrite(1)
		n.stop()
		require.EqualValues(t, 3, asked.Load())
		require.Len(t, n.snapshotDirs(), 1)
	})
}

// A leader that reaches no other voter gives no read index and acknowledges no write, also as long as Raft still takes
// it for the leader: it cannot know whether others lead by now.
func TestLeaderWithoutMajority(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		asked := 0
		for round := range 5 {
			leader, rest := leaderOf(t, nodes)
			t.net.Cut(true, around(leader, rest)...)
			term, leads := leader.LeadingTerm()
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			wrote := make(chan error)
			go func() {
				_, err := leader.write(ctx, round)
				wrote <- err
			}()
			_, err := leader.ReadIndex(ctx)
			require.ErrorIs(t, err, cluster.ErrNoLeader, "read index of %s, which is cut off", leader.ID())
			require.ErrorIs(t, <-wrote, cluster.ErrNoLeader, "write to %s, which is cut off", leader.ID())
			cancel()
			if now, ok := leader.LeadingTerm(); leads && ok && now == term {
				asked++
			}
			t.net.Cut(false)
			leader.mustWrite(round) // what became of the first attempt is settled when this one is acknowledged
		}
		require.NotZero(t, asked, "every leader stepped down before it was asked")
		for _, n := range nodes {
			n.waitCount(5)
		}
	})
}

// around is all flows between n and the others.
func around(n *testNode, others []*testNode) (cuts []simnet.Flow) {
	for _, o := range others {
		cuts = append(cuts, simnet.Flow{From: n.ID(), To: o.ID()}, simnet.Flow{From: o.ID(), To: n.ID()})
	}
	return cuts
}

// A node that hears of no majority is not ready, long before its state is too old to be read.
func TestReadyNeedsContact(t *testing.T) {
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
		require.Less(t, leader.Staleness(), stale)
		rest[0].start()
		leader.waitReady()
	})
}

// The power of all nodes fails under load, again and again: what was acknowledged is there afterwards.
func TestPowerLoss(t *testing.T) {
	simulate(t, func(t *sim) {
		disks := map[string]*simdisk.Disk{}
		nodes := startCluster(t, func(c *cluster.Config) {
			d := simdisk.New()
			disks[c.NodeID] = d
			c.LogSegmentBytes = 64 << 10
			c.OnFatal = func(error) {} // the log disk is gone, as it should be
			c.Hooks.LogFiles = d
		})
		for _, n := range nodes { // all come back at once, so they must be where the others look for them
			n.cfg.ListenAddress = n.Address()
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
			var fail <-chan time.Time // from the first acknowledged write on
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
				d.Fail()
			}
			close(next)
			cancel()
			wg.Wait()
			lost := 0
			for _, n := range nodes {
				n.crash()
				n1, err := disks[n.cfg.NodeID].Lose(n.cfg.Dir, n.cfg.Dir)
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
					require.Contains(t, all, key, "round %d: acknowledged, and lost with the power, on %s", round, n.ID())
				}
			}
			t.Logf("round %d: %d writes acknowledged, %d file changes lost with the power", round, len(have), lost)
		}
	})
}
