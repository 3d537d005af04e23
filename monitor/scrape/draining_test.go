// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/require"
)

// A stopping node can wait a minute for load balancers.
func TestDrainingNodeKeepsOnlyItsLocalTargets(t *testing.T) {
	runFakeNodes(t, ShardSpread, -1, func(c *fakeNodes) {
		cfg, err := config.Load(`scrape_configs: [{job_name: j, scrape_interval: 1s,
  static_configs: [{targets: ["localhost:9100", a:1, b:1, c:1, d:1, e:1, f:1]}]}]`, slog.New(slog.DiscardHandler))
		require.NoError(c.t, err)
		for _, n := range c.nodes {
			n.ownMachine.Store(true)
			require.NoError(c.t, n.ApplyConfig(cfg))
		}
		time.Sleep(30 * time.Second)
		c.nodes[2].draining.Store(true)
		up, _ := c.observe(time.Minute)
		require.Len(c.t, up, 9)
		for instance, samples := range up {
			require.GreaterOrEqual(c.t, len(samples), 60, instance)
			last := samples[len(samples)-1]
			require.Equal(c.t, instance == "n3:9100", last.node == "n3", instance)
			require.EqualValues(c.t, 1, last.value, instance)
		}
	})
}
