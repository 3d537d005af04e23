// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/testkit/simnet"
	"github.com/deucaliondb/deucalion/monitor/scraper"
)

// TestFleet gives the fleet one fault at a time, so that all guarantees for scrapes and alerts apply.
// Each fault hits the leader and then a follower, briefly and then for longer than islandAfter.
func TestFleet(t *testing.T) {
	for name, fault := range map[string]func(*world, *machine){
		"stop":    func(_ *world, m *machine) { m.stop() },
		"kill":    func(_ *world, m *machine) { m.kill(false) },
		"cut off": func(w *world, m *machine) { w.net.Cut(false, w.flowsAround(m)...) },
		// A frozen process looks the same to the others. Its timers cannot stop in simulated time.
		"silent": (*world).silence,
	} {
		t.Run(name, func(t *testing.T) {
			runFleet(t, func(s *injection, m *machine) {
				begin := time.Now()
				fault(s.w, m)
				time.Sleep(s.duration)
				s.w.repair()
				s.w.fleet.declare(begin, singleFault, m)
			})
		})
	}
	t.Run("quorum loss", func(t *testing.T) {
		runFleet(t, func(s *injection, m *machine) {
			begin := time.Now()
			m.kill(false)
			s.followers[1].kill(false)
			time.Sleep(s.duration)
			s.w.repair()
			s.w.fleet.declare(begin, noQuorum, nil)
		})
	})
	t.Run("rolling restart", func(t *testing.T) {
		runFleet(t, func(s *injection, _ *machine) {
			s.all(func(m *machine) {
				begin := time.Now()
				m.stop()
				// The fault ends here, so the node must cause no extra request when it returns.
				s.w.fleet.faults = append(s.w.fleet.faults, fleetFault{begin, time.Now(), singleFault, m})
				s.w.awaitHealthy()
				time.Sleep(s.duration / 10)
			})
		})
	})
}

// A node that has exited sends no requests, so it is no reason to wait longer for a target.
func TestFleetTimeoutsWhileNodeIsDown(t *testing.T) {
	inWorld(t, 1, 1, func(w *world) {
		defer w.startFleet(fleetJobs)()
		w.config = "global: {}"
		w.startCluster()
		defer w.stopAll()
		time.Sleep(40 * time.Second)
		w.machines[0].kill(false)
		time.Sleep(20 * time.Second)
		f := w.fleet
		f.mu.Lock()
		f.exporters["serial/0"].takes = 12 * time.Second
		f.mu.Unlock()
		time.Sleep(3 * scrapeInterval)
		f.mu.Lock()
		defer f.mu.Unlock()
		require.NotEmpty(w, f.alerts[fleetAlert{"Down", "serial/0", ""}])
	})
}

// All targets follow each transfer of the leadership, which is no fault.
func TestFleetFollowsLeader(t *testing.T) {
	inWorld(t, 1, 0, func(w *world) {
		defer w.startFleet(slices.DeleteFunc(slices.Clone(fleetJobs), func(j fleetJob) bool { return j.dead }))()
		w.config, w.shardMode = "global: {}", scraper.ShardLeader
		w.startCluster()
		defer w.stopAll()
		for i := range 3 {
			time.Sleep(37 * time.Second)
			s := &injection{w: w, rng: w.rng(0, i)}
			s.findLeader()
			next := s.followers[0]
			require.NoError(w, s.leader.running.Load().cluster.TransferLeadership(w.Context(), next.id))
			time.Sleep(3 * time.Second)
			require.EqualValues(w, len(w.fleet.exporters), next.running.Load().metric("deucalion_scrape_targets"))
			require.EqualValues(w, len(w.fleet.exporters), w.sum("deucalion_scrape_targets"))
		}
		time.Sleep(2 * time.Minute)
		w.compareNodes()
	})
}

func runFleet(t *testing.T, fault func(*injection, *machine)) {
	durations := []time.Duration{9 * time.Second, 9 * time.Second, 70 * time.Second, 70 * time.Second}
	for seed := range seedsForLongRuns(t, 2) {
		inWorld(t, seed, len(durations), func(w *world) {
			defer w.startFleet(fleetJobs)()
			w.config = "global: {}"
			w.startCluster()
			defer w.stopAll()
			time.Sleep(2 * time.Minute)
			for i, d := range durations {
				s := &injection{w: w, rng: w.rng(0, i), duration: d}
				time.Sleep(45*time.Second + upTo(s.rng, scrapeInterval))
				s.findLeader()
				m := []*machine{s.leader, s.followers[0]}[i%2]
				w.Logf("%s%s%s for %s, leader %s", clockTime(time.Now()), faultMark, m.id, d, s.leader.id)
				fault(s, m)
				w.awaitHealthy()
			}
			time.Sleep(fleetIncidentLength)
			w.compareNodes()
		})
	}
}

var serialExporters = []string{"serial/0", "serial/1", "serial/2"}

// The requests that a silent node has given up must not reach the exporters when it returns.
func TestFleetGetsNoAbandonedRequests(t *testing.T) {
	withFleet(t, func(s *injection) {
		w, m := s.w, s.followers[0]
		// The dials that are pending during the first fault leave many idle connections for the second.
		for range 2 {
			begin := time.Now()
			w.silence(m)
			time.Sleep(70 * time.Second)
			w.repair()
			repaired := time.Now()
			w.fleet.declare(begin, singleFault, m)
			time.Sleep(time.Second)
			for _, instance := range serialExporters {
				require.LessOrEqual(w, w.fleet.requestsFrom(m, instance, repaired), 1, instance)
			}
			time.Sleep(time.Minute)
		}
	})
}

// A node that cannot connect to its peers scrapes all targets, some seconds before they notice.
func TestFleetMeetsUnknownRival(t *testing.T) {
	for _, lead := range []time.Duration{6 * time.Second, 8 * time.Second} {
		t.Run(lead.String(), func(t *testing.T) { testUnknownRival(t, lead) })
	}
}

// testUnknownRival begins the fault at lead before a peer's scrape of a serial exporter.
func testUnknownRival(t *testing.T, lead time.Duration) {
	withFleet(t, func(s *injection) {
		w, m := s.w, s.leader
		instance := serialExporters[slices.IndexFunc(serialExporters, func(instance string) bool {
			return w.fleet.requestsFrom(m, instance, time.Now().Add(-time.Minute)) == 0
		})]
		due := time.Now().Truncate(scrapeInterval).Add(2*scrapeInterval + w.fleet.exporters[instance].offset)
		begin := due.Add(-lead)
		time.Sleep(time.Until(begin))
		w.net.SetFirewall(w.flowsFrom(m)...)
		time.Sleep(time.Until(due) + time.Second)
		require.NotZero(w, w.fleet.requestsFrom(m, instance, begin), "the owner must have a rival")
		time.Sleep(time.Minute)
		w.net.SetFirewall()
		w.fleet.declare(begin, singleFault, m)
	})
}

// A node in island mode evaluates no rules while it stops, so it must not wait for slow exporters.
func TestFleetDoesNotDelayStopOfIsland(t *testing.T) {
	withFleet(t, func(s *injection) {
		begin := time.Now()
		for _, m := range s.followers {
			m.kill(false)
		}
		time.Sleep(90 * time.Second)
		require.EqualValues(s.w, 1, s.leader.running.Load().metric("deucalion_island"))
		stopping := time.Now()
		s.leader.stop()
		require.Less(s.w, time.Since(stopping), 12*time.Second)
		s.w.fleet.declare(begin, arbitrary, nil)
	})
}

// withFleet calls play once the fleet's alerts fire, and checks the guarantees afterward.
func withFleet(t *testing.T, play func(*injection)) {
	inWorld(t, 1, 1, func(w *world) {
		defer w.startFleet(fleetJobs)()
		w.config = "global: {}"
		w.startCluster()
		defer w.stopAll()
		time.Sleep(2 * time.Minute)
		s := &injection{w: w, rng: w.rng(0, 0)}
		s.findLeader()
		play(s)
		w.awaitHealthy()
		time.Sleep(fleetIncidentLength)
		w.compareNodes()
	})
}

// silence drops all packets between m and its peers or the fleet.
func (w *world) silence(m *machine) {
	w.net.Cut(false, append(w.flowsAround(m), simnet.Flow{From: m.id, To: fleetHost}, simnet.Flow{From: fleetHost, To: m.id})...)
}

// requestsFrom counts the requests of m that an exporter has received since the given time.
func (f *fleet) requestsFrom(m *machine, instance string, since time.Time) (n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, r := range f.exporters[instance].requests {
		if r.ip == m.ip && !r.at.Before(since) {
			n++
		}
	}
	return n
}
