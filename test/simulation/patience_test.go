// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// silentFailover is the time within which a leader that has fallen silent must be replaced.
const silentFailover = 7 * time.Second

// scene is a fixed scenario, in the environment of TestGrayFailures.
type scene struct {
	*phase
	followers []*machine
	crashes   *crashCounter
}

// playScene runs play on a healthy cluster. It then repairs all faults, and requires that the cluster
// recovers, that no node has exited, and that only the killed nodes were reported as crashed.
func playScene(t *testing.T, play func(s *scene)) {
	inWorld(t, 1, 1, func(w *world) {
		crashes := &crashCounter{w.logger.Handler(), new(atomic.Int32)}
		w.logger = slog.New(crashes)
		w.withGrayCluster(grayCluster{3, scrapeInterval, grayRules}, func(g *grayRun) {
			time.Sleep(3 * scrapeInterval)
			planned := plannedPhase{grayFault: grayFault{name: t.Name(), seamless: true}, scope: onFollower}
			p := &phase{grayRun: g, plannedPhase: planned, rng: w.rng(10, 0), start: time.Now()}
			p.chooseNodes()
			s := &scene{phase: p, followers: []*machine{p.faulty[0], p.healthy[0]}, crashes: crashes}
			play(s)
			killed := false
			for _, m := range s.machines {
				require.NoError(s, m.fatalError())
				killed = killed || m.running.Load() == nil
			}
			s.repair()
			s.awaitProgress()
			s.awaitHealthy()
			if !killed {
				require.Zero(s, crashes.count.Load(), "crash reports")
			}
		})
	})
}

// crashCounter counts the log lines that report the crash of a peer.
type crashCounter struct {
	slog.Handler
	count *atomic.Int32
}

func (c *crashCounter) Enabled(ctx context.Context, l slog.Level) bool {
	return l == slog.LevelWarn || c.Handler.Enabled(ctx, l)
}

func (c *crashCounter) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &crashCounter{c.Handler.WithAttrs(attrs), c.count}
}

func (c *crashCounter) Handle(ctx context.Context, r slog.Record) error {
	if r.Message == "A node has crashed" {
		c.count.Add(1)
	}
	if !c.Handler.Enabled(ctx, r.Level) {
		return nil
	}
	return c.Handler.Handle(ctx, r)
}

func (m *machine) node() *cluster.Node { return m.running.Load().cluster }

// requireReadyFor requires that the nodes are ready throughout d.
func (s *scene) requireReadyFor(d time.Duration, machines ...*machine) {
	s.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		for _, m := range machines {
			require.NoError(s, m.node().Ready(), "node %s at %s", m.id, s.offset(time.Now()))
		}
	}
}

// checkUndisturbed checks that nothing was missed since the scene began, and that the leadership
// changed at most the given number of times. It repairs the faults, to read the samples.
func (s *scene) checkUndisturbed(elections int) {
	s.maxTransfers, s.end = elections, time.Now()
	time.Sleep(deliveryTime)
	s.checkElections()
	s.repair()
	s.awaitProgress()
	s.checkStoredSamples()
}

// writeLarge sends a large write to each node every two seconds until stop is called.
func (s *scene) writeLarge() (stop func()) {
	ctx, cancel := context.WithCancel(s.Context())
	var writers sync.WaitGroup
	for _, m := range s.machines {
		writers.Go(func() {
			for ; ctx.Err() == nil; pause(ctx, 2*time.Second) {
				_ = m.appendLarge(10 * time.Second)
			}
		})
	}
	return func() { cancel(); writers.Wait() }
}

func TestPatienceWithForgottenConnections(t *testing.T) {
	playScene(t, func(s *scene) {
		for range 4 {
			s.net.Forget(s.flowsFrom(s.machines...)...)
			for _, m := range s.machines {
				s.background.Go(func() {
					if err := m.use(func(p *process) error { return p.commit(3 * time.Second) }); err != nil {
						s.failf("write on %s: %v", m.id, err)
					}
				})
			}
			s.requireReadyFor(11*time.Second, s.machines...)
		}
		s.checkUndisturbed(0)
	})
}

func TestPatienceWithStarvedNodes(t *testing.T) {
	playScene(t, func(s *scene) {
		s.background.Go(func() { starve(s.rng, time.Minute, s.machines...) })
		s.requireReadyFor(time.Minute, s.machines...)
		s.checkUndisturbed(0)
		for _, m := range s.machines {
			require.Zero(s, m.running.Load().metric("deucalion_cluster_connections_timed_out_total"))
		}
	})
}

// The pauses are long enough for island mode, which must end with them.
func TestPatienceWithPauses(t *testing.T) {
	for name, freeze := range map[string]func(*scene, time.Duration){
		"two nodes": func(s *scene, d time.Duration) { s.leader.pauseProcess(d); s.followers[0].pauseProcess(d) },
		"all disks": func(s *scene, d time.Duration) {
			for _, m := range s.machines {
				m.pauseDisk(d)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			playScene(t, func(s *scene) {
				freeze(s, 25*time.Second)
				time.Sleep(25 * time.Second)
			})
		})
	}
}

func TestPatienceWithSilentLeader(t *testing.T) {
	playScene(t, func(s *scene) {
		s.net.Cut(false, append(s.flowsFrom(s.leader), s.flowsTo(s.leader)...)...)
		require.NoError(s, s.followers[0].running.Load().commit(silentFailover))
	})
}

func TestPatienceElectsOnSlowDisks(t *testing.T) {
	playScene(t, func(s *scene) {
		for _, m := range s.machines {
			m.writeLatency.Store(int64(slowestFsync))
		}
		s.requireReadyFor(30*time.Second, s.machines...)
		s.leader.kill(false)
		require.NoError(s, s.followers[0].running.Load().commit(10*time.Second))
		s.requireReadyFor(45*time.Second, s.followers...)
		s.maxTransfers = 1
		s.checkElections()
	})
}

// Heartbeats pass, but no large log entry does. The two other nodes must carry on.
func TestPatienceWithLostLargePackets(t *testing.T) {
	for name, tc := range map[string]struct{ leader, outgoing bool }{
		"from the leader": {true, true}, "to the leader": {true, false},
		"from a follower": {false, true}, "to a follower": {false, false},
	} {
		t.Run(name, func(t *testing.T) {
			playScene(t, func(s *scene) {
				faulty, healthy := s.followers[0], []*machine{s.followers[1], s.leader}
				if tc.leader {
					faulty, healthy, s.maxTransfers = s.leader, s.followers, 1
				}
				flows := map[bool][]simnet.Flow{true: s.flowsFrom(faulty), false: s.flowsTo(faulty)}[tc.outgoing]
				s.net.SetPacketLimit(packetLimit, flows...)
				defer s.writeLarge()()
				time.Sleep(grayRecoveryTime)
				for range 6 {
					for _, m := range healthy {
						require.NoError(s, m.appendLarge(clientTimeout), "node %s at %s", m.id, s.offset(time.Now()))
					}
					s.requireReadyFor(10*time.Second, healthy...)
				}
				require.ErrorIs(s, faulty.node().Ready(), cluster.ErrNotReady)
				require.Zero(s, faulty.running.Load().metric("deucalion_scrape_targets"))
				s.seamless = false
				s.checkUndisturbed(s.maxTransfers)
			})
		})
	}
}

func TestPatienceEndsIfNoNodeCanCommit(t *testing.T) {
	playScene(t, func(s *scene) {
		s.net.SetPacketLimit(packetLimit, s.flowsFrom(s.machines...)...)
		defer s.writeLarge()()
		time.Sleep(time.Minute)
		for range 30 {
			for _, m := range s.machines {
				require.ErrorIs(s, m.node().Ready(), cluster.ErrNotReady, "node %s at %s", m.id, s.offset(time.Now()))
			}
			time.Sleep(time.Second)
		}
	})
}

// The follower's own connections still go out, so it hears from its peers.
func TestPatienceWithHalfReachableFollower(t *testing.T) {
	playScene(t, func(s *scene) {
		follower := s.followers[0]
		owned := func() float64 { return follower.running.Load().metric("deucalion_scrape_targets") }
		require.Positive(s, owned())
		s.block(s.flowsTo(follower)...)
		time.Sleep(scrapeInterval)
		for range 75 {
			require.Zero(s, owned(), "at %s", s.offset(time.Now()))
			time.Sleep(time.Second)
		}
		s.checkUndisturbed(0)
	})
}
