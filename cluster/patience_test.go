// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

const electionTimeout = cluster.DefaultElectionTimeout

// slowCluster is a cluster whose disks and network paths can be degraded.
type slowCluster struct {
	t      *sim
	nodes  []*testNode
	leader *testNode
	rest   []*testNode
	term   uint64 // The term of leader.

	hosts      sync.Map // The simnet.Host of each node.
	writeDelay sync.Map // How long a log write takes on each node.
	smallOnly  sync.Map // The nodes whose large requests vanish.
}

// lossyNetwork drops all that a connection sends from its first large write on, as a path with too
// small an MTU does.
type lossyNetwork struct {
	transport.Network
	drops func() bool
}

func (n lossyNetwork) Dial(ctx context.Context, address string) (net.Conn, error) {
	c, err := n.Network.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	return &lossyConn{Conn: c, drops: n.drops}, nil
}

type lossyConn struct {
	net.Conn
	drops  func() bool
	jammed atomic.Bool
}

func (c *lossyConn) Write(p []byte) (int, error) {
	if len(p) > 8000 && c.drops() || c.jammed.Load() {
		c.jammed.Store(true)
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func startSlowCluster(t *sim, size int) *slowCluster {
	return startSlowClusterWith(t, size, electionTimeout)
}

func startSlowClusterWith(t *sim, size int, timeout time.Duration) *slowCluster {
	c := &slowCluster{t: t}
	t.hooks = func(id string, h *cluster.Hooks) {
		c.hosts.Store(id, h.Network)
		h.Network = lossyNetwork{h.Network, func() bool { _, ok := c.smallOnly.Load(id); return ok }}
		write := h.BeforeWrite
		h.BeforeWrite = func() {
			if d, ok := c.writeDelay.Load(id); ok {
				time.Sleep(d.(func() time.Duration)())
			}
			write()
		}
	}
	for i := range size {
		cfg := cluster.Config{NodeID: fmt.Sprint("n", i), BootstrapExpect: size, ElectionTimeout: timeout}
		for _, n := range c.nodes {
			cfg.Peers = append(cfg.Peers, n.Roster.Address())
		}
		c.nodes = append(c.nodes, startNode(t, cfg))
	}
	for _, n := range c.nodes {
		n.waitReady()
	}
	time.Sleep(2 * time.Second)
	c.leader, c.rest = leaderOf(t, c.nodes)
	c.term = c.leader.Roster.CurrentTerm()
	return c
}

// kill ends the process of n without any last message.
func (c *slowCluster) kill(n *testNode) {
	host, _ := c.hosts.Load(n.ID())
	host.(*simnet.Host).Kill()
	var stopped sync.WaitGroup
	n.down = true
	stopped.Go(func() { n.Crash(); _ = n.fsm.Close() })
	c.t.Cleanup(stopped.Wait)
}

func (c *slowCluster) slowDisks(delay func() time.Duration, nodes ...*testNode) {
	for _, n := range nodes {
		c.writeDelay.Store(n.ID(), delay)
	}
	c.t.Cleanup(c.writeDelay.Clear)
}

// timeWrite returns how long a write through n takes.
func (c *slowCluster) timeWrite(n *testNode, i int) time.Duration {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 3*time.Minute)
	defer cancel()
	start := time.Now()
	_, err := n.write(ctx, i)
	require.NoError(c.t, err)
	return time.Since(start)
}

// writeLarge commits an entry that needs full packets.
func (n *testNode) writeLarge(ctx context.Context) error {
	b := n.fsm.NewBatch()
	defer b.Release()
	b.Series(labels.FromStrings("__name__", "large", "padding", strings.Repeat("x", 200_000)))
	b.Add(storage.Sample{T: 1_000_000, V: 1})
	_, err := b.Commit(ctx, n.Requests)
	return err
}

// requireReadyFor fails if one of the nodes is not ready at any time during d.
func (c *slowCluster) requireReadyFor(d time.Duration, nodes ...*testNode) {
	c.t.Helper()
	for start := time.Now(); time.Since(start) < d; time.Sleep(100 * time.Millisecond) {
		for _, n := range nodes {
			require.NoError(c.t, n.Ready(), "node %s after %s", n.ID(), time.Since(start))
		}
	}
}

func memberIDs(n *testNode) (ids []string) {
	for _, m := range n.Roster.Members() {
		if !m.Unreachable {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

func TestKilledLeaderIsReplacedAtOnce(t *testing.T) {
	for _, size := range []int{3, 5} {
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			simulate(t, func(t *sim) {
				c := startSlowCluster(t, size)
				c.kill(c.leader)
				require.Less(t, c.timeWrite(c.rest[1], 1), 300*time.Millisecond)
				for _, n := range c.rest {
					require.NotContains(t, memberIDs(n), c.leader.ID())
					require.NotZero(t, n.Roster.CrashedAt(c.leader.ID()))
				}
				require.Equal(t, c.term+1, c.rest[1].Roster.CurrentTerm())
			})
		})
	}
}

// The followers hear from each other long before they get a report of the distant leader. Until then,
// they only have the one from before the bootstrap, when it had no Raft state.
func TestFirstLeaderOutlastsItsOldReport(t *testing.T) {
	for _, delay := range []time.Duration{10 * time.Millisecond, 20 * time.Millisecond, 30 * time.Millisecond} {
		t.Run(delay.String(), func(t *testing.T) {
			simulate(t, func(t *sim) {
				t.net.SetLatency(map[simnet.Flow]time.Duration{
					{From: "n0", To: "n1"}: delay, {From: "n1", To: "n0"}: delay,
					{From: "n0", To: "n2"}: delay, {From: "n2", To: "n0"}: delay,
				})
				c := startSlowCluster(t, 3)
				require.Equal(t, "n0", c.leader.ID())
				require.EqualValues(t, 2, c.term, "the bootstrap has term 1, and each election adds one")
			})
		})
	}
}

func TestGracefulStopIsNoCrash(t *testing.T) {
	simulate(t, func(t *sim) {
		c := startSlowCluster(t, 3)
		c.leader.stop()
		time.Sleep(time.Second)
		for _, n := range c.rest {
			require.False(t, n.Roster.Alive(c.leader.ID()))
			require.Zero(t, n.Roster.CrashedAt(c.leader.ID()))
			require.Equal(t, c.term+1, n.Roster.CurrentTerm())
		}
	})
}

// While the votes are being written, no node has a leader, and the previous one no longer leads.
func TestSlowTransferTakesOneTerm(t *testing.T) {
	for _, delay := range []time.Duration{50 * time.Millisecond, 300 * time.Millisecond} {
		t.Run(delay.String(), func(t *testing.T) {
			simulate(t, func(t *sim) {
				c := startSlowCluster(t, 3)
				c.slowDisks(func() time.Duration { return delay }, c.nodes...)
				for i, to := range []*testNode{c.rest[0], c.rest[1], c.leader} {
					require.NoError(t, to.Failover.TransferLeadership(t.Context(), to.ID()))
					time.Sleep(electionTimeout)
					require.Equal(t, c.term+uint64(i)+1, to.Roster.CurrentTerm())
				}
			})
		})
	}
}

func TestSilentLeaderIsReplacedPatiently(t *testing.T) {
	simulate(t, func(t *sim) {
		c := startSlowCluster(t, 3)
		silence := flowsBetween(c.leader, c.rest)
		t.net.Cut(false, silence...)
		c.requireReadyFor(electionTimeout/4, c.nodes...)
		t.net.Cut(false)
		c.requireReadyFor(2*electionTimeout, c.nodes...)
		require.Equal(t, c.term, c.rest[0].Roster.CurrentTerm(), "a short silence must cause no election")

		t.net.Cut(false, silence...)
		took := make(chan time.Duration, 1)
		go func() { took <- c.timeWrite(c.rest[0], 1) }()
		c.requireReadyFor(3*electionTimeout, c.rest...)
		require.Less(t, <-took, electionTimeout+time.Second)
		require.Error(t, c.leader.Ready())
		for _, n := range c.rest {
			require.Zero(t, n.Roster.CrashedAt(c.leader.ID()), "silence is no proof of a crash")
			require.NotContains(t, memberIDs(n), c.leader.ID())
		}
		t.net.Cut(false)
	})
}

// Followers that were paused find old heartbeats in their sockets. Only this report tells them to
// elect one of themselves, and not to wait for a node that has the backlog of an island.
func TestDeposedLeaderStaysResignedWhileItCampaigns(t *testing.T) {
	simulate(t, func(t *sim) {
		c := startSlowCluster(t, 3)
		require.False(t, c.leader.Candidacy().Resigned)
		t.net.Cut(false, flowsBetween(c.leader, c.rest)...)
		time.Sleep(6 * electionTimeout)
		report := c.leader.Candidacy()
		require.Equal(t, c.term, c.leader.Roster.CurrentTerm())
		require.True(t, report.Campaigning)
		require.True(t, report.Resigned)
		t.net.Cut(false)
	})
}

// A firewall that refuses the connections of one follower looks like a crash to that follower. It
// starts no election, and the leader hands over in order.
func TestOneRefusedFollowerDeposesNoLeader(t *testing.T) {
	simulate(t, func(t *sim) {
		c := startSlowCluster(t, 3)
		t.net.Cut(true, flowsBetween(c.leader, c.rest[:1])...)
		c.requireReadyFor(6*electionTimeout, c.leader, c.rest[1])
		require.Zero(t, c.rest[0].Roster.CrashedAt(c.leader.ID()), "the third node has shown that the leader runs")
		t.net.Cut(false)
		c.rest[0].waitReady()
		require.Zero(t, c.rest[0].metric("deucalion_cluster_elections_started_total"))
		require.Equal(t, 1.0, c.leader.metric("deucalion_cluster_leadership_transfers_total"))
		require.Equal(t, c.term+1, c.rest[0].Roster.CurrentTerm())
	})
}

// A write to the stable store takes two syncs, so the delay stands for at least 500 ms per sync.
func TestElectionOnSlowDisks(t *testing.T) {
	for delay, timeout := range map[time.Duration]time.Duration{
		time.Second: electionTimeout, 2 * time.Second: electionTimeout, 4 * time.Second: 2 * electionTimeout,
	} {
		t.Run(delay.String(), func(t *testing.T) {
			simulate(t, func(t *sim) {
				c := startSlowClusterWith(t, 3, timeout)
				c.slowDisks(func() time.Duration { return delay }, c.nodes...)
				c.timeWrite(c.rest[0], 1)
				require.Equal(t, c.term, c.rest[0].Roster.CurrentTerm())
				c.kill(c.leader)
				// One election and the first entries of its term take up to 14 writes in a row. If the
				// candidate's three writes outlast the timeout, Raft's timer may split the vote once.
				limit := 15 * delay
				if 3*delay > timeout {
					limit *= 2
				}
				require.Less(t, c.timeWrite(c.rest[0], 2), limit)
			})
		})
	}
}

func TestSplitVoteIsRepeatedAtOnce(t *testing.T) {
	simulate(t, func(t *sim) {
		c := startSlowCluster(t, 3)
		// As before any real campaign, the followers have noticed the leader's last heartbeat.
		t.net.Cut(false, flowsBetween(c.leader, c.rest)...)
		time.Sleep(time.Second)
		c.kill(c.leader)
		t.net.Cut(false)
		for _, n := range c.rest {
			require.True(t, n.Campaign())
		}
		require.Less(t, c.timeWrite(c.rest[0], 1), time.Second)
		require.Greater(t, c.rest[0].Roster.CurrentTerm(), c.term+1, "the vote was not split, so the test proved nothing")
	})
}

// No node exits, which the harness checks, and the cluster resumes with the disks.
func TestPauseOfAllDisks(t *testing.T) {
	simulate(t, func(t *sim) {
		c := startSlowCluster(t, 3)
		end := time.Now().Add(40 * time.Second)
		c.slowDisks(func() time.Duration { return time.Until(end) }, c.nodes...)
		took := make(chan time.Duration, 1)
		go func() { took <- c.timeWrite(c.rest[0], 1) }()
		time.Sleep(30 * time.Second)
		for _, n := range c.nodes {
			require.ErrorIs(t, n.Ready(), cluster.ErrNotReady)
			require.Greater(t, n.metric("deucalion_cluster_progress_age_seconds"), 25.0)
		}
		require.ErrorContains(t, c.leader.Ready(), "check the disk")
		require.Less(t, <-took, 41*time.Second+electionTimeout)
	})
}

func TestLeaderThatCannotCommitIsReplaced(t *testing.T) {
	for name, fault := range map[string]func(*slowCluster){
		"hung disk": func(c *slowCluster) {
			end := time.Now().Add(30 * time.Second)
			c.slowDisks(func() time.Duration { return time.Until(end) }, c.leader)
		},
		"large packets vanish": func(c *slowCluster) { c.smallOnly.Store(c.leader.ID(), true) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *sim) {
				c := startSlowCluster(t, 3)
				fault(c)
				done := make(chan error, 1)
				go func() { done <- c.rest[0].writeLarge(t.Context()) }()
				c.requireReadyFor(35*time.Second, c.rest...)
				require.NoError(t, <-done)
				require.Equal(t, c.term+1, c.rest[0].Roster.CurrentTerm())
				require.False(t, c.leader.Roster.IsLeader())
			})
		})
	}
}

// A follower that lacks committed entries is not stuck itself, so it must help to replace the leader.
func TestLeaderThatStallsAheadOfAFollowerIsReplaced(t *testing.T) {
	simulate(t, func(t *sim) {
		c := startSlowCluster(t, 3)
		behind := c.rest[0]
		c.smallOnly.Store(c.leader.ID(), true)
		// While this follower writes the first entry, the second is committed without it, and then
		// shares a request with the large one.
		c.slowDisks(func() time.Duration { return 100 * time.Millisecond }, behind)
		c.leader.mustWrite(0)
		c.leader.mustWrite(1)
		var writer sync.WaitGroup
		defer writer.Wait()
		writer.Go(func() { _ = c.leader.writeLarge(t.Context()) })
		time.Sleep(2 * time.Second)
		require.Less(t, behind.count(), 2, "the follower is not behind, so the test proves nothing")
		require.Equal(t, 2, c.leader.count())
		require.Less(t, c.timeWrite(behind, 2), 2*electionTimeout)
	})
}

// If no node can commit, each says so, and the elections stop once each has failed.
func TestClusterThatCannotCommitSaysSo(t *testing.T) {
	simulate(t, func(t *sim) {
		c := startSlowCluster(t, 3)
		ctx, stop := context.WithCancel(t.Context())
		var writers sync.WaitGroup
		for _, n := range c.nodes {
			c.smallOnly.Store(n.ID(), true)
			writers.Go(func() {
				for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
					_ = n.writeLarge(ctx)
				}
			})
		}
		time.Sleep(90 * time.Second)
		for _, n := range c.nodes {
			require.ErrorIs(t, n.Ready(), cluster.ErrNotReady, n.ID())
			require.Greater(t, time.Since(n.Roster.LastLeaderContact()), 30*time.Second, n.ID())
		}
		stop()
		writers.Wait()
		c.smallOnly.Clear()
		require.Less(t, c.timeWrite(c.rest[0], 1), 30*time.Second)
	})
}

// The other nodes cannot get the reports of a follower that accepts no connections, so it must not
// count on a share of the work.
func TestHalfReachableFollowerIsNoMember(t *testing.T) {
	simulate(t, func(t *sim) {
		c := startSlowCluster(t, 3)
		odd := c.rest[0].ID()
		t.net.SetFirewall(simnet.Flow{From: c.leader.ID(), To: odd}, simnet.Flow{From: c.rest[1].ID(), To: odd})
		time.Sleep(electionTimeout + 2*time.Second)
		for _, n := range c.nodes {
			require.ElementsMatch(t, []string{c.leader.ID(), c.rest[1].ID()}, memberIDs(n), n.ID())
			require.True(t, n.Roster.Alive(odd))
		}
		t.net.SetFirewall()
		time.Sleep(2 * electionTimeout)
		for _, n := range c.nodes {
			require.Len(t, memberIDs(n), 3, n.ID())
			require.Equal(t, c.term, n.Roster.CurrentTerm())
		}
	})
}

// The leader's heartbeats are too rare for a follower with a much shorter election timeout.
func TestDifferentElectionTimeouts(t *testing.T) {
	simulate(t, func(t *sim) {
		log := &logBuffer{}
		nodes := startCluster(t, func(c *cluster.Config) {
			c.Logger = slog.New(slog.NewTextHandler(log, nil))
			if c.ElectionTimeout = time.Second; c.NodeID == "n0" {
				c.ElectionTimeout = time.Minute
			}
		})
		nodes[0].transfer("n0")
		term := nodes[0].Roster.CurrentTerm()
		time.Sleep(30 * time.Second)
		for _, n := range nodes {
			require.NoError(t, n.Ready())
			require.Equal(t, term, n.Roster.CurrentTerm())
		}
		require.Equal(t, 2, strings.Count(log.String(), "peer=n0 peer_timeout=1m0s timeout=1s"))
	})
}
