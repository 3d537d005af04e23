// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/monitor/scrape"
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
			s.w.killAllBut(m)
			time.Sleep(s.duration)
			s.w.repair()
			s.w.fleet.declareQuorumLoss(begin, m)
		})
	})
	t.Run("rolling restart", func(t *testing.T) {
		runFleet(t, func(s *injection, _ *machine) {
			s.all(func(m *machine) {
				begin := time.Now()
				m.stop()
				// The fault ends here, so the node must cause no extra request when it returns.
				s.w.fleet.faults = append(s.w.fleet.faults, fleetFault{from: begin, to: time.Now(), severity: singleFault, machine: m})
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
		w.config, w.shardMode = "global: {}", scrape.ShardLeader
		w.startCluster()
		defer w.stopAll()
		for i := range 3 {
			time.Sleep(37 * time.Second)
			s := &injection{w: w, rng: w.rng(0, i)}
			s.findLeader()
			next := s.followers[0]
			require.NoError(w, s.leader.running.Load().cluster.Failover.TransferLeadership(w.Context(), next.id))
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
