// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Queries of an outage warn while the only node that may have its samples is down. Other reads must
// keep working, because the cluster has a quorum.
func TestQueriesWarnOfAbsentIsland(t *testing.T) {
	const outage = 2 * time.Minute
	for name, islandReturnsLast := range map[string]bool{"the island returns last": true, "another node returns last": false} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 1, 1, func(w *world) {
				defer w.startFleet(fleetJobs[:1])()
				w.config = "global: {scrape_interval: 15s}"
				w.startCluster()
				defer w.stopAll()
				time.Sleep(time.Minute)
				reader, last, island, begin := w.machines[0], w.machines[1], w.machines[2], time.Now()
				w.killAllBut(island)
				time.Sleep(outage)
				if islandReturnsLast {
					island.kill(false)
					last.start()
					last = island
				}
				reader.start()
				w.fleet.declare(begin, arbitrary, nil)
				time.Sleep(time.Minute)
				call := readCall{w.Context(), reader.running.Load(), http.Header{}}
				middle := func() string {
					return fmt.Sprintf("up[1m] offset %ds", int((time.Since(begin) - outage + scrapeInterval).Seconds()))
				}

				_, err := call.query(middle())
				if islandReturnsLast {
					require.ErrorContains(w, err, "from node "+island.id)
				} else {
					require.NoError(w, err)
				}
				_, err = call.query("up[30s]")
				require.NoError(w, err)
				_, err = call.remoteRead()
				require.NoError(w, err)

				last.start()
				time.Sleep(time.Minute)
				series, err := call.query(middle())
				require.NoError(w, err)
				require.NotEmpty(w, series)

				last.kill(false)
				time.Sleep(time.Minute)
				_, err = call.query(middle())
				require.NoError(w, err, "the node has merged its samples")
				w.repair()
				w.fleet.declare(begin, arbitrary, nil)
				w.awaitHealthy()
			})
		})
	}
}
