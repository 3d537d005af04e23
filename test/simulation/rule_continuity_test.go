// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// continuityRules returns alerts that must not change, and enough groups with long intervals that
// some of them are due in each phase of a fault.
func continuityRules() string {
	var b strings.Builder
	b.WriteString(`
groups:
- name: alerts
  interval: 15s
  rules:
  - {alert: Firing, expr: trouble == 0}
  - {alert: Pending, expr: trouble == 0, for: 1h}
  - {alert: Down, expr: up == 0}
  - {record: tick, expr: vector(15)}
`)
	for n := range 20 {
		seconds := []int{60, 300}[n%2]
		fmt.Fprintf(&b, "- {name: g%[1]d, interval: %[2]ds, rules: [{record: tick%[1]d, expr: vector(%[2]d)}]}\n", n, seconds)
	}
	return b.String()
}

// No evaluation is lost and no alert changes when nodes enter and leave island mode.
func TestRulesContinue(t *testing.T) {
	kill := func(d time.Duration, machines ...*machine) {
		for _, m := range machines {
			m.kill(false)
		}
		time.Sleep(d)
	}
	unplug := func(d time.Duration, m *machine) {
		outside := []simnet.Flow{towards(scrapeTargets, m), towards(alertmanager, m), towards(fleetHost, m)}
		m.w.net.Cut(false, append(m.w.flowsAround(m), outside...)...)
		time.Sleep(d)
	}
	for name, c := range map[string]struct {
		interval time.Duration
		fault    func(*injection)
	}{
		"the leader survives": {time.Minute, func(s *injection) { kill(70*time.Second, s.followers...) }},
		"a follower survives": {4 * time.Minute, func(s *injection) { kill(200*time.Second, s.leader, s.followers[0]) }},
		"the survivor restarts": {time.Minute, func(s *injection) {
			kill(40*time.Second, s.followers...)
			s.leader.stop()
			s.leader.start()
			time.Sleep(40 * time.Second)
		}},
		"a follower is unplugged": {15 * time.Second, func(s *injection) { unplug(100*time.Second, s.followers[0]) }},
		"the leader is unplugged": {15 * time.Second, func(s *injection) {
			// Just before a heartbeat, so that the failover is recorded as an outage.
			time.Sleep(time.Until(time.Now().Truncate(5 * time.Second).Add(9900 * time.Millisecond)))
			unplug(50*time.Second, s.leader)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 1, 1, func(w *world) {
				w.withGrayCluster(grayCluster{3, c.interval, continuityRules()}, func(g *grayRun) {
					time.Sleep(c.interval + 30*time.Second)
					s := &injection{w: w, rng: w.rng(0, 0)}
					s.findLeader()
					start := time.Now()
					c.fault(s)
					g.repair()
					time.Sleep(time.Minute)
					end := time.Now()
					time.Sleep(2 * time.Second) // A slot just before the end waits for the beat.
					g.awaitHealthy()
					stored := g.compareNodes()
					g.checkTicks(stored, start, end)
					g.checkAlertsUnchanged(stored)
				})
			})
		})
	}
}

// checkTicks checks that no group has missed a slot. The value of a tick is its interval.
func (g *grayRun) checkTicks(stored map[string][]sample, start, end time.Time) {
	for series, row := range stored {
		if !strings.Contains(series, `"tick`) {
			continue
		}
		last := start.UnixMilli()
		for _, s := range append(row, sample{t: end.UnixMilli()}) {
			require.LessOrEqual(g, float64(s.t-last)/1000, row[0].v, "%s at %s", series, time.UnixMilli(s.t).Sub(start))
			last = s.t
		}
	}
}

func (g *grayRun) checkAlertsUnchanged(stored map[string][]sample) {
	require.Len(g, g.services.notified("Firing", false), grayTargets)
	require.Empty(g, g.services.notified("Firing", true), "resolved alerts")
	require.Empty(g, g.services.notified("Down", false), "false alerts")
	require.Empty(g, g.services.notified("Down", true), "resolutions of false alerts")
	for series, row := range stored {
		require.NotContains(g, series, `"Down"`)
		if !strings.Contains(series, "ALERTS_FOR_STATE") {
			continue
		}
		for _, s := range row {
			require.False(g, value.IsStaleNaN(s.v), "%s has ended", series)
			require.Equal(g, row[0].v, s.v, "%s has started over", series)
		}
	}
}
