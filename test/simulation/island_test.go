// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// An alert becomes pending on a single island. It must fire on time and keep its start, whichever
// node evaluates it later, and the failed scrapes of other islands must not be stored.
func TestAlertPassesBetweenIslands(t *testing.T) {
	const settle = 35 * time.Second // Until an island evaluates rules.
	stall := func(s *injection) (island *machine) {
		s.all(func(m *machine) { m.writeLatency.Store(int64(90 * time.Second)) })
		time.Sleep(settle)
		require.EqualValues(s.w, 1, s.w.sum("deucalion_island"))
		s.all(func(m *machine) {
			if m.running.Load().metric("deucalion_island") == 1 {
				island = m
			}
		})
		return island
	}
	outside := func(m *machine) simnet.Flow { return simnet.Flow{From: m.id, To: "outside"} }
	for name, fault := range map[string]func(s *injection, raise func()){
		"the island is cut off": func(s *injection, raise func()) {
			island := stall(s)
			raise()
			s.w.net.Cut(true, append(s.w.flowsAround(island), outside(island))...)
		},
		"the island loses its targets": func(s *injection, raise func()) {
			island := stall(s)
			s.w.net.Cut(true, outside(island))
			time.Sleep(20 * time.Second)
			require.EqualValues(s.w, 1, s.w.sum("deucalion_island"))
			require.Zero(s.w, island.running.Load().metric("deucalion_island"))
			time.Sleep(15 * time.Second)
			raise()
		},
		"the targets are down for all nodes": func(s *injection, raise func()) {
			stall(s)
			s.w.net.Cut(true, outside(s.w.machines[0]), outside(s.w.machines[1]), outside(s.w.machines[2]))
			for range 20 {
				time.Sleep(time.Second)
				require.Positive(s.w, s.w.sum("deucalion_island")) // Each node tries for itself.
			}
			s.w.net.Cut(true)
			time.Sleep(15 * time.Second)
			require.EqualValues(s.w, 1, s.w.sum("deucalion_island"))
			raise()
		},
		"the island rejoins late": func(s *injection, raise func()) {
			a, b, island := s.w.machines[0], s.w.machines[1], s.w.machines[2]
			s.w.net.Cut(true, append(append(s.w.flowsAround(island), both(a, b)...), outside(a), outside(b))...)
			time.Sleep(settle)
			raise()
			s.w.net.Cut(true, s.w.flowsAround(island)...)
			time.Sleep(15 * time.Second)
			require.EqualValues(s.w, 1, s.w.sum("deucalion_island"))
			s.w.repair()
		},
	} {
		t.Run(name, func(t *testing.T) { inWorld(t, 1, 1, func(w *world) { runIslandAlert(w, fault) }) })
	}
}

// runIslandAlert calls fault, which calls raise to make the alert pending.
func runIslandAlert(w *world, fault func(s *injection, raise func())) {
	const hold, pending = 45 * time.Second, 15 * time.Second
	x := &weather{w: w}
	defer x.serve()()
	defer w.startFleet(fleetJobs)()
	rules := w.rulePath()
	require.NoError(w, os.WriteFile(rules, []byte("groups: [{name: g, rules: [{alert: Storm, expr: max(storm) == 1, for: 45s}]}]"), 0o644))
	w.config = strings.ReplaceAll(configuration(rules), "15s", stallInterval.String())
	w.startCluster()
	defer w.stopAll()
	w.awaitHealthy()
	time.Sleep(20 * time.Second)
	s := &injection{w: w, rng: w.rng(0, 0)}
	s.findLeader()
	var raised time.Time
	w.fleet.expect(arbitrary)
	fault(s, func() {
		raised = time.Now()
		x.toggle()
		time.Sleep(pending)
	})
	time.Sleep(time.Until(raised.Add(hold + 2*stallInterval)))
	x.mu.Lock()
	pages := x.storms[0].pages
	x.mu.Unlock()
	require.Equal(w, 1, pages, "the alert has started over")
	w.repair()
	time.Sleep(90 * time.Second) // A write that hangs is not interrupted.
	w.repair()
	w.awaitHealthy()
	x.toggle()
	time.Sleep(unresolvedTime + 3*stallInterval)
	up := 0.0
	for key, row := range w.compareNodes() {
		for _, s := range row {
			age := time.UnixMilli(s.t).Sub(raised)
			if strings.HasPrefix(key, `{__name__="up"`) && age > 0 && age <= 2*stallInterval {
				up += s.v
			}
		}
	}
	require.EqualValues(w, 2*targets, up, "successful scrapes in two intervals")
	x.checkAlerts()
}
