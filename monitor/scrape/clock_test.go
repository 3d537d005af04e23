// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/monitor/scrape/ingest"
)

func (n *fakeNode) Machines() (map[string]string, bool) {
	return map[string]string{"n1": "a", "n2": "b", "n3": "c"}, n.ownMachine.Load()
}

func (n *fakeNode) TrustedTime() (time.Time, bool) {
	ahead := time.Duration(n.clockAhead.Load())
	return time.Now().Add(-ahead), ahead != 0
}

func (n *fakeNode) Ready() error {
	if n.clockAhead.Load() != 0 {
		return cluster.ErrClockOff
	}
	if n.draining.Load() {
		return cluster.ErrDraining
	}
	return nil
}

func TestNodeWithWrongClockScrapesItsLocalTargets(t *testing.T) {
	runFakeNodes(t, ShardSpread, -1, func(c *fakeNodes) {
		cfg, err := config.Load(`scrape_configs: [{job_name: j, scrape_interval: 1s,
  static_configs: [{targets: ["localhost:9100", a:1, b:1, c:1, d:1, e:1, f:1]}]}]`, slog.New(slog.DiscardHandler))
		require.NoError(c.t, err)
		for _, n := range c.nodes {
			n.ownMachine.Store(true)
			require.NoError(c.t, n.ApplyConfig(cfg))
		}
		time.Sleep(30 * time.Second)
		// requireUp checks the exporter of n3 for a minute, and returns the samples of all targets.
		requireUp := func(want float64, ahead time.Duration) map[string][]upSample {
			up, _ := c.observe(time.Minute)
			local := up["n3:9100"]
			require.InDelta(c.t, 60, len(local), 1)
			for _, s := range local {
				require.Equal(c.t, "n3", s.node)
				require.Equal(c.t, want, s.value)
			}
			require.WithinDuration(c.t, time.Now().Add(-ahead), local[len(local)-1].at, time.Second)
			return up
		}
		for _, ahead := range []time.Duration{30 * time.Second, -2 * time.Minute} {
			c.nodes[2].clockAhead.Store(int64(ahead))
			requireUp(1, ahead)
			for instance, samples := range requireUp(1, ahead) {
				require.Equal(c.t, instance == "n3:9100", samples[0].node == "n3", instance)
			}
			c.respond(refused, c.nodes[2])
			time.Sleep(time.Second)
			requireUp(0, ahead)
			c.respond(metricsPage, c.nodes[2])
			time.Sleep(time.Second)
			c.nodes[2].clockAhead.Store(0)
			requireUp(1, 0)
		}
	})
}

// A timestamp of the target may be correct already, or may come from the wrong clock.
func TestWrongClockDropsTimestampsOfTheTarget(t *testing.T) {
	shift := clockShift{at: 130_000, by: -30_000}
	require.ErrorIs(t, shift.apply(&ingest.Sample{T: 100_000}), storage.ErrOutOfBounds)
	x := ingest.Sample{T: 129_000}
	require.NoError(t, shift.apply(&x))
	require.EqualValues(t, 99_000, x.T)
}
