// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"os"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// In these scenarios, an island writes samples whose timestamps lie before the outage.

// A scrape has the time of its start.
func TestFleetKeepsSlowScrapeAtQuorumLoss(t *testing.T) {
	const instance = "slow/0" // Its scrapes take 40 seconds.
	for name, c := range map[string]struct{ lossAfter, outage time.Duration }{
		"ends before island mode": {35 * time.Second, 70 * time.Second},
		"ends in island mode":     {21 * time.Second, 70 * time.Second},
		"ends after island mode":  {2 * time.Second, 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, func(s *injection) {
				w := s.w
				owner := w.machines[slices.IndexFunc(w.machines, func(m *machine) bool {
					return w.fleet.requestsFrom(m, instance, time.Now().Add(-time.Minute)) > 0
				})]
				due := time.Now().Truncate(time.Minute).Add(time.Minute + w.fleet.exporters[instance].offset)
				begin := due.Add(c.lossAfter)
				time.Sleep(time.Until(begin))
				require.Equal(w, 1, w.fleet.requestsFrom(owner, instance, due))
				w.killAllBut(owner)
				time.Sleep(c.outage)
				require.EqualValues(w, 1, owner.running.Load().metric("deucalion_island"))
				w.repair()
				w.fleet.declareQuorumLoss(begin, owner)
				w.awaitHealthy()
				time.Sleep(2 * time.Minute)
				isPunctual := func(at int64) bool { return time.UnixMilli(at).Sub(due).Abs() < time.Second }
				require.True(w, slices.ContainsFunc(w.storedTimes("fleet_value", instance), isPunctual))
			})
		})
	}
}

// Exporters for cloud providers expose timestamps that are minutes old, and their rules have a
// query_offset.
func TestFleetKeepsLaggingSamples(t *testing.T) {
	const rules = fleetRules + `
- name: lagging
  interval: 15s
  query_offset: 11m
  rules:
  - {record: 'fleet:lagging', expr: 'last_over_time(fleet_lagging[30s])'}
`
	jobs := []fleetJob{
		{name: "fast", targets: 1, interval: scrapeInterval, timeout: 10 * time.Second, lag: 10 * time.Minute},
		// These delay the merge, so that the rules have to read from the former island.
		{name: "slow", targets: 6, interval: time.Minute, timeout: 55 * time.Second, takes: 50 * time.Second},
	}
	for name, fault := range map[string]func(*injection){
		"quorum loss": func(s *injection) { s.w.killAllBut(s.followers[0]) },
		"low disks":   func(s *injection) { s.all((*machine).fillDisk) },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 1, 1, func(w *world) {
				defer w.startFleet(jobs)()
				require.NoError(w, os.WriteFile("fleet.yml", []byte(rules), 0o644))
				w.config = "global: {}"
				w.startCluster()
				defer w.stopAll()
				time.Sleep(3 * time.Minute)
				s := &injection{w: w, rng: w.rng(0, 0)}
				s.findLeader()
				begin := time.Now()
				fault(s)
				time.Sleep(2 * time.Minute)
				w.repair()
				w.fleet.declare(begin, noQuorum, nil)
				w.awaitHealthy()
				time.Sleep(fleetIncidentLength)
				for _, metric := range []string{"fleet_lagging", "fleet:lagging"} {
					times := w.storedTimes(metric, "fast/0")
					require.Greater(w, len(times), int(time.Since(begin)/scrapeInterval), metric)
					for n, at := range times[1:] {
						require.InDelta(w, scrapeInterval.Milliseconds(), at-times[n], 100, "%s at %s", metric, clockTime(time.UnixMilli(at)))
					}
				}
				w.compareNodes()
			})
		})
	}
}

func (w *world) killAllBut(survivor *machine) {
	for _, m := range w.machines {
		if m != survivor {
			m.kill(false)
		}
	}
}

// storedTimes returns the timestamps at which the cluster has the value 1 for a series of the fleet.
func (w *world) storedTimes(metric, instance string) (times []int64) {
	stored, err := w.machines[0].running.Load().dump(
		labels.MustNewMatcher(labels.MatchEqual, "__name__", metric), labels.MustNewMatcher(labels.MatchEqual, "instance", instance))
	require.NoError(w, err)
	require.Len(w, stored, 1)
	for _, row := range stored {
		for _, x := range row {
			if x.v == 1 {
				times = append(times, x.t)
			}
		}
	}
	return times
}
