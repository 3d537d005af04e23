// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

const (
	// stallInterval is the scrape and evaluation interval of the tests in this file.
	stallInterval = 5 * time.Second
	// stallRules record whether the rules see all targets, and all of their recent scrapes. The alert
	// resolves if they do not.
	stallRules = `
groups:
- name: stall
  interval: 1s
  rules:
  - {record: seen, expr: 'sum(count_over_time(up{job="weather"}[30s])) or vector(0)'}
  - {alert: Storm, expr: 'sum(storm) == 6', for: 30s}
`
)

// runStall starts a cluster with a firing alert, and calls fault. It returns the stored data and the
// time of the call, once the cluster has recovered. The alert must not have been interrupted.
func runStall(t *testing.T, kind severity, fault func(*injection)) (final map[string][]sample, begin time.Time) {
	inWorld(t, 1, 1, func(w *world) {
		x := &weather{w: w}
		defer x.serve()()
		defer w.startFleet(fleetJobs)()
		rules := w.rulePath()
		require.NoError(w, os.WriteFile(rules, []byte(stallRules), 0o644))
		w.config = strings.ReplaceAll(configuration(rules), "15s", stallInterval.String())
		w.startCluster()
		defer w.stopAll()
		w.awaitHealthy()
		x.toggle()
		time.Sleep(time.Minute)
		s := &injection{w: w, rng: w.rng(0, 0)}
		s.findLeader()
		begin = time.Now()
		w.fleet.expect(kind)
		fault(s)
		w.repair()
		w.awaitHealthy()
		time.Sleep(time.Minute)
		require.Zero(w, w.sum("deucalion_island"))
		x.toggle()
		time.Sleep(unresolvedTime - time.Minute + 20*time.Second)
		final = w.compareNodes()
		x.checkAlerts()
	})
	return final, begin
}

// sum returns the sum of a metric over the running nodes.
func (w *world) sum(metric string) (sum float64) {
	for _, m := range w.machines {
		if p := m.running.Load(); p != nil {
			sum += p.metric(metric)
		}
	}
	return sum
}

// longestGaps returns the longest time between two samples after from, for each series of a metric.
func longestGaps(final map[string][]sample, metric string, from time.Time) (gaps []time.Duration) {
	for key, row := range final {
		if !strings.HasPrefix(key, `{__name__="`+metric+`"`) {
			continue
		}
		var longest int64
		for i := 1; i < len(row); i++ {
			if row[i].t > from.UnixMilli() {
				longest = max(longest, row[i].t-row[i-1].t)
			}
		}
		gaps = append(gaps, time.Duration(longest)*time.Millisecond)
	}
	return gaps
}

// One node works through a loss of quorum. When the quorum returns, the rules miss no evaluation and
// see the samples of the island, although a slow network delays the merge.
func TestStallWithIsland(t *testing.T) {
	for name, fault := range map[string]func(*injection){
		"two nodes down": func(s *injection) {
			s.leader.kill(false)
			s.followers[0].kill(false)
		},
		"all disks hang": func(s *injection) {
			s.all(func(m *machine) { m.writeLatency.Store(int64(2 * time.Minute)) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			final, begin := runStall(t, arbitrary, func(s *injection) {
				fault(s)
				time.Sleep(time.Minute - time.Second)
				for range 6 { // The other nodes must not resume scraping in between.
					time.Sleep(10 * time.Second)
					require.EqualValues(s.w, 1, s.w.sum("deucalion_island"))
					require.EqualValues(s.w, targets+len(s.w.fleet.exporters), s.w.sum("deucalion_scrape_targets"))
				}
				s.w.repair()
				delays := map[simnet.Flow]time.Duration{}
				for _, a := range s.w.machines {
					for _, b := range s.w.machines {
						delays[flow(a, b)] = 50 * time.Millisecond
					}
				}
				s.w.net.SetLatency(delays)
				time.Sleep(30 * time.Second)
			})
			settled := begin.Add(time.Minute)
			require.Equal(t, []time.Duration{time.Second}, longestGaps(final, "seen", settled))
			for _, s := range final[`{__name__="seen"}`] {
				if s.t > settled.UnixMilli() { // A target may miss a scrape while it moves.
					require.GreaterOrEqual(t, s.v, float64(4*targets), time.UnixMilli(s.t).Sub(begin))
					require.LessOrEqual(t, s.v, float64(7*targets), time.UnixMilli(s.t).Sub(begin))
				}
			}
		})
	}
}

// The survivor of a quorum loss misses no scrape.
func TestStallKeepsQueuedScrapes(t *testing.T) {
	final, begin := runStall(t, noQuorum, func(s *injection) {
		s.leader.kill(false)
		s.followers[0].kill(false)
		time.Sleep(40 * time.Second)
		require.Zero(s.w, s.w.sum("deucalion_scrape_queue_dropped_total"))
		require.Zero(s.w, s.w.sum("deucalion_scrape_queue_bytes"))
	})
	gaps := longestGaps(final, "up", begin)
	require.Len(t, gaps, targets)
	require.Less(t, slices.Max(gaps), stallInterval*3/2)
}

// In a failover, the fleet loses no scrape, no evaluation is lost, and rules do not wait for
// the old leader.
func TestStallInFailover(t *testing.T) {
	for name, fault := range map[string]func(*injection){
		"killed": func(s *injection) { s.leader.kill(false) },
		"silent": func(s *injection) {
			s.w.net.Cut(false, append(both(s.leader, s.followers[0]), both(s.leader, s.followers[1])...)...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			final, begin := runStall(t, singleFault, func(s *injection) {
				fault(s)
				time.Sleep(10 * time.Second)
				require.EqualValues(s.w, 1, s.followers[0].running.Load().metric("deucalion_rules_evaluating")+
					s.followers[1].running.Load().metric("deucalion_rules_evaluating"))
			})
			require.Equal(t, []time.Duration{time.Second}, longestGaps(final, "seen", begin))
		})
	}
}
