// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rolling

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// scenario is a run of the command on a cluster whose leader is n1.
type scenario struct {
	size    int // 3 if 0.
	prepare func(*mockCluster)
	hosts   []string

	order   []string
	output  string
	failure []string      // Parts of the error.
	within  time.Duration // Limits the simulated time, unless it is 0.
}

var (
	allHosts   = []string{"n1", "n2", "n3"}
	balancer   = []string{"lb"}
	leaderLast = []string{"n2", "n3", "n1"}
)

func runScenarios(t *testing.T, scenarios map[string]scenario) {
	for name, s := range scenarios {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if s.size == 0 {
					s.size = 3
				}
				c := newCluster(t, s.size)
				if s.prepare != nil {
					s.prepare(c)
				}
				start := time.Now()
				out, err := c.roll(s.hosts...)
				if s.within > 0 {
					require.Less(t, time.Since(start), s.within)
				}
				require.Equal(t, s.order, c.order, "%s%v", out, err)
				require.Contains(t, out, s.output)
				if s.failure == nil {
					require.NoError(t, err)
				}
				for _, part := range s.failure {
					require.ErrorContains(t, err, part)
				}
			})
		})
	}
}

func TestRestartsEveryNodeOnce(t *testing.T) {
	runScenarios(t, map[string]scenario{
		"through one node":    {hosts: []string{"n2"}, order: leaderLast, output: "with version 0.9.0"},
		"through a balancer":  {hosts: balancer, order: leaderLast},
		"with lost responses": {hosts: allHosts, order: leaderLast, prepare: func(c *mockCluster) { c.loseResponses = true }},
		"leadership moves": {hosts: balancer, order: []string{"n2", "n1", "n3"}, prepare: func(c *mockCluster) {
			c.onRestart = func() { c.leader = "n3" }
		}},
		"non-voter": {size: 4, hosts: balancer, order: []string{"n3", "n4", "n2", "n1"}, prepare: func(c *mockCluster) {
			c.node("n2").nonvoter = true
		}},
		"waiting targets": {hosts: balancer, order: leaderLast, output: "5 targets that wait", prepare: func(c *mockCluster) {
			c.node("n2").warmUp = 3 * time.Minute
		}},
		"one low disk": {hosts: balancer, order: []string{"n3", "n2", "n1"}, output: "still low", prepare: func(c *mockCluster) {
			c.node("n3").disk = "low"
		}},
		"all disks low": {hosts: balancer, order: leaderLast, prepare: func(c *mockCluster) {
			for _, n := range c.nodes {
				n.disk = "critical"
			}
		}},
	})
}

func TestStopsWithTheReason(t *testing.T) {
	runScenarios(t, map[string]scenario{
		"one node":  {size: 1, hosts: balancer, failure: []string{"only one voter", "systemctl restart"}},
		"two nodes": {size: 2, hosts: balancer, failure: []string{"only two voters"}},
		"no role":   {hosts: balancer, failure: []string{"403"}, prepare: func(c *mockCluster) { c.forbidden = true }},
		"node is down": {
			hosts: allHosts, prepare: func(c *mockCluster) { c.node("n3").dead = true },
			failure: []string{"would cost the quorum, because node n3 is unreachable", "Restarted: none", "earlier package"},
		},
		"node has just been stopped": {
			hosts: balancer, prepare: func(c *mockCluster) { c.node("n3").dead, c.node("n3").requestedAt = true, time.Now() },
			failure: []string{"would cost the quorum, because node n3 is unreachable"}, within: 15 * time.Second,
		},
		"one of five has just been stopped": {
			size: 5, hosts: balancer, prepare: func(c *mockCluster) { c.node("n3").dead, c.node("n3").requestedAt = true, time.Now() },
			order: []string{"n2", "n4", "n5", "n1"}, output: "node n3 is restarting or was stopped", failure: []string{"cannot reach n3"},
		},
		"one of five is down": {
			size: 5, hosts: balancer, prepare: func(c *mockCluster) { c.node("n3").dead = true },
			order: []string{"n2", "n4", "n5", "n1"}, failure: []string{"cannot reach n3", "Not restarted: n3."},
		},
		"node does not return": {
			hosts: balancer, prepare: func(c *mockCluster) { c.node("n3").dies = true },
			order: []string{"n2", "n3"}, failure: []string{"node n3 has not come back", "Restarted: n2. Not restarted: n1.", "journalctl"},
		},
		"node of the only address does not return": {
			hosts: []string{"n2"}, prepare: func(c *mockCluster) { c.node("n2").dies = true },
			order: []string{"n2"}, failure: []string{"node n2 has not come back", "connection refused"},
		},
		"another node fails meanwhile": {
			hosts: balancer, prepare: func(c *mockCluster) { c.onRestart = func() { c.node("n1").dead = true } },
			order: []string{"n2"}, failure: []string{"node n1 is unreachable"},
		},
	})
}

func TestTwoCommandsShareTheRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		var wg sync.WaitGroup
		for _, host := range []string{"n1", "lb"} {
			wg.Go(func() {
				_, err := c.roll(host)
				assert.NoError(t, err)
			})
		}
		wg.Wait()
		require.Equal(t, leaderLast, c.order)
	})
}

func TestDefaultTimeoutOnlyLimitsStalls(t *testing.T) {
	slow := func(loading, fetching, stallsAt time.Duration, total bool) func(*mockCluster) {
		return func(c *mockCluster) {
			n := c.node("n2")
			n.loading, n.fetching, n.stallsAt, c.totalTimeout = loading, fetching, stallsAt, total
		}
	}
	const long = 31 * time.Minute
	gaveUp := []string{"gave up after 10m0s"}
	runScenarios(t, map[string]scenario{
		"slow start":    {prepare: slow(long, 0, 0, false), hosts: allHosts, order: leaderLast, output: "is not ready yet (Opening blocks)"},
		"slow catch-up": {prepare: slow(0, long, 0, false), hosts: balancer, order: leaderLast, output: "is not ready yet (Downloading)"},
		"stall":         {prepare: slow(0, long, 5*time.Minute, false), hosts: balancer, order: []string{"n2"}, failure: gaveUp, within: 16 * time.Minute},
		"chosen limit":  {prepare: slow(0, long, 0, true), hosts: balancer, order: []string{"n2"}, failure: gaveUp, within: 11 * time.Minute},
	})
}
