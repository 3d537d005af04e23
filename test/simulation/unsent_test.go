// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// An endpoint that accepts old samples gets all stored ones, including those that islands merge.
func TestUnsentSamples(t *testing.T) {
	inWorld(t, 1, 1, func(w *world) {
		w.withGrayCluster(grayCluster{3, scrapeInterval, grayRules}, func(g *grayRun) {
			// No other node can scrape this job instead.
			w.editConfig = func(m *machine, c *config.Config) {
				g.applySetup(m, c)
				local, err := config.Load("scrape_configs: [{job_name: machine, scrape_interval: 15s, static_configs: [{targets: ['localhost:9100']}]}]",
					slog.New(slog.DiscardHandler))
				require.NoError(w, err)
				c.ScrapeConfigs = append(c.ScrapeConfigs, local.ScrapeConfigs...)
			}
			s := &injection{w: w, rng: w.rng(0, 0)}
			s.all(g.reload)
			time.Sleep(time.Minute)
			start := time.Now()

			// The heartbeats of the outage record have their longest gap if the next one was about due.
			const heartbeat = 5 * time.Second
			for _, early := range []time.Duration{time.Millisecond, 200 * time.Millisecond} {
				s.findLeader()
				time.Sleep(time.Until(time.Now().Truncate(heartbeat).Add(2*heartbeat - early)))
				g.isolateForAWhile(1, s.leader)
				require.Zero(w, g.unsentScrapes(start))
			}

			mergedBefore := w.sum("deucalion_island_filled_samples_total")
			g.isolateForAWhile(3, w.machines[:2]...)
			require.Greater(w, w.sum("deucalion_island_filled_samples_total"), mergedBefore)
			require.Zero(w, g.unsentScrapes(start))
			require.Zero(w, w.sum("deucalion_island_unsent_samples_total"))
		})
	})
}

// isolateForAWhile cuts off each of the machines, and returns once the cluster has recovered.
func (g *grayRun) isolateForAWhile(wantIslands int, machines ...*machine) {
	var flows []simnet.Flow
	for _, m := range machines {
		flows = append(flows, g.flowsAround(m)...)
	}
	g.net.Cut(false, flows...)
	time.Sleep(90 * time.Second)
	require.EqualValues(g, wantIslands, g.sum("deucalion_island"))
	g.repair()
	g.awaitHealthy()
	time.Sleep(time.Minute)
}

// unsentScrapes counts the stored scrapes since from that the remote_write endpoint lacks.
func (g *grayRun) unsentScrapes(from time.Time) (n int) {
	stored := g.compareNodes()
	time.Sleep(2 * deliveryTime)
	g.services.mu.Lock()
	defer g.services.mu.Unlock()
	for _, target := range grayTargetAddresses() {
		for _, s := range targetSeries(stored, "incident", target) {
			if s.t >= from.UnixMilli() && len(g.services.written[targetSample{target, s.t}]) == 0 {
				n++
			}
		}
	}
	return n
}
