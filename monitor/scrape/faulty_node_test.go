// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"encoding/pem"
	"fmt"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
)

// Targets leave the nodes that cannot scrape them, stay away without periodic gaps, and return
// without a gap after the repair.
func TestTargetsLeaveFaultyNodes(t *testing.T) {
	for _, test := range []struct {
		response response
		faulty   int
		mode     ShardMode
	}{
		{unauthorized, 1, ShardSpread},
		{loginPage, 1, ShardSpread},
		{blackhole, 1, ShardSpread},
		{refused, 2, ShardSpread},
		{blackhole, 2, ShardSpread},
		{unauthorized, 1, ShardLeader},
	} {
		t.Run(fmt.Sprint(test), func(t *testing.T) {
			runFakeNodes(t, test.mode, 12, func(c *fakeNodes) {
				all := []string{"n1", "n2", "n3"}
				owners := all
				if test.mode == ShardLeader {
					owners = all[:1]
				}
				time.Sleep(30 * time.Second)
				c.requireSteady(owners...)
				c.respond(test.response, c.nodes[:test.faulty]...)
				time.Sleep(time.Duration(test.faulty) * 50 * time.Second) // A target may visit each faulty node.
				nodes, load := c.requireScraped(12, 1)
				require.Equal(c.t, all[test.faulty:], nodes)
				require.Less(c.t, load, 1.03, "only a failed trial is repeated")
				require.Contains(c.t, c.nodes[0].scrapeHealth().Detail, `job "j": `)
				require.NotContains(c.t, c.nodes[0].scrapeHealth().Detail, "http://")
				require.Empty(c.t, c.nodes[2].scrapeHealth().Detail)

				c.respond(metricsPage, c.nodes...)
				c.requireScraped(10, 1)
				c.requireSteady(owners...)
				require.Empty(c.t, c.nodes[0].scrapeHealth().Detail)
			})
		})
	}
}

func TestOneNodeInLeaderModeScrapesItsShare(t *testing.T) {
	runFakeNodesInModes(t, [3]ShardMode{ShardSpread, ShardLeader, ShardSpread}, 12, func(c *fakeNodes) {
		time.Sleep(30 * time.Second)
		c.requireSteady("n1", "n2", "n3")
	})
}

func TestManyTargetsLeaveQuickly(t *testing.T) {
	runFakeNodes(t, ShardSpread, 1200, func(c *fakeNodes) {
		c.respond(blackhole, c.nodes[0])
		time.Sleep(50 * time.Second)
		nodes, _ := c.requireScraped(1, 1)
		require.Equal(c.t, []string{"n2", "n3"}, nodes)
	})
}

// A target that is down gets one request per interval, and shows its error on whichever node has it.
func TestSharedFailure(t *testing.T) {
	for _, r := range []response{refused, blackhole, unavailable, garbage} {
		t.Run(string(r), func(t *testing.T) {
			runFakeNodes(t, ShardSpread, 12, func(c *fakeNodes) {
				time.Sleep(30 * time.Second)
				share := testutil.ToFloat64(c.nodes[0].targets)
				c.respond(r, c.nodes...)
				const intervals = 40
				var requests, samples int
				for i := range intervals {
					up, n := c.observe(fakeInterval)
					requests += n
					for _, s := range up {
						samples += len(s)
					}
					for _, target := range c.nodes[0].pools.TargetsActive()["j"] {
						require.True(c.t, i < 2 || target.LastError() != nil || time.Now().Unix()%120 == 0)
					}
				}
				require.Equal(c.t, intervals*c.targets, requests)
				require.GreaterOrEqual(c.t, samples, requests-c.targets, "only the last ones are in flight")

				c.respond(metricsPage, c.nodes...)
				time.Sleep(fakeInterval)
				c.requireSteady("n1", "n2", "n3")
				require.Equal(c.t, share, testutil.ToFloat64(c.nodes[0].targets))
				for _, n := range c.nodes {
					require.Empty(c.t, n.declined.Load().keys)
				}
			})
		})
	}
}

// One failed scrape of all targets causes no further request, and no node looks faulty.
func TestBriefFailure(t *testing.T) {
	for _, r := range []response{refused, blackhole, unavailable} {
		runFakeNodes(t, ShardSpread, 12, func(c *fakeNodes) {
			time.Sleep(30 * time.Second)
			c.respond(r, c.nodes...)
			time.Sleep(fakeInterval)
			c.respond(metricsPage, c.nodes...)
			for range 20 {
				_, requests := c.observe(fakeInterval)
				require.Equal(c.t, c.targets, requests, r)
				require.Empty(c.t, c.nodes[0].scrapeHealth().Detail, r)
			}
			c.requireSteady("n1", "n2", "n3")
		})
	}
}

func TestFlakyTargetsBlameNoNode(t *testing.T) {
	runFakeNodes(t, ShardSpread, 4, func(c *fakeNodes) {
		time.Sleep(30 * time.Second)
		const intervals, steps = 100, 5
		rng, total := rand.New(rand.NewPCG(1, 0)), 0
		for range intervals * steps {
			c.respond([]response{unavailable, blackhole, metricsPage}[min(rng.IntN(6), 2)], c.nodes...)
			_, requests := c.observe(fakeInterval / steps)
			total += requests
			for _, n := range c.nodes {
				require.Empty(c.t, n.scrapeHealth().Detail)
			}
		}
		require.Equal(c.t, intervals*c.targets, total)
	})
}

func TestTargetsReturnOnlyForOneNode(t *testing.T) {
	runFakeNodes(t, ShardSpread, 12, func(c *fakeNodes) {
		c.respond(refused, c.nodes...)
		time.Sleep(10 * time.Minute)
		c.respond(metricsPage, c.nodes[1])
		time.Sleep(3 * assign.TurnPeriod)
		nodes, _ := c.requireScraped(20, 1)
		require.Equal(c.t, []string{"n2"}, nodes)
	})
}

func TestFaultyNodeCostsOneFailedScrape(t *testing.T) {
	for _, r := range []response{unauthorized, blackhole} {
		runFakeNodes(t, ShardSpread, 12, func(c *fakeNodes) {
			for _, n := range c.nodes {
				n.configure(c.targets, "scrape_timeout: 15s,")
			}
			time.Sleep(30 * time.Second)
			c.respond(r, c.nodes[0])
			up, _ := c.observe(40 * fakeInterval)
			for instance, samples := range up {
				require.Len(c.t, samples, 40, "%s: %s", r, instance)
				for _, s := range samples[1:] {
					require.EqualValues(c.t, 1, s.value, "%s: %s", r, instance)
				}
			}
		})
	}
}

func TestTimeoutsOfOverloadedNodeMoveNothing(t *testing.T) {
	runFakeNodes(t, ShardSpread, 12, func(c *fakeNodes) {
		time.Sleep(30 * time.Second)
		slow := c.nodes[0]
		slow.moves.Reset()
		c.respond(blackhole, slow)
		pulse := slow.standing.watch()
		for range 180 {
			time.Sleep(2 * pulseInterval) // As if its timers fired late.
			pulse()
		}
		require.Zero(c.t, testutil.ToFloat64(slow.moves.WithLabelValues("out")))
		require.Empty(c.t, slow.scrapeHealth().Detail)
	})
}

// A deleted pod is not reported as down by a node that knows it is gone, while the peers do not yet.
func TestDroppedTargetIsNotReportedDown(t *testing.T) {
	runFakeNodes(t, ShardSpread, 60, func(c *fakeNodes) {
		time.Sleep(30 * time.Second)
		c.nodes[0].discover(0)
		for len(c.nodes[0].inventory.Load().targets) > 0 {
			time.Sleep(100 * time.Millisecond)
		}
		c.respond(refused, c.nodes...)
		up, requests := c.observe(5 * time.Second)
		require.Greater(c.t, requests, len(up))
		for _, samples := range up {
			require.NotEqual(c.t, "n1", samples[0].node)
		}
	})
}

// Targets move within 5 seconds of their first failed scrape.
func TestFaultyNodeLosesOneScrape(t *testing.T) {
	runFakeNodes(t, ShardSpread, 12, func(c *fakeNodes) {
		time.Sleep(30 * time.Second)
		c.respond(unauthorized, c.nodes[0])
		time.Sleep(fakeInterval + 5*time.Second)
		require.EqualValues(c.t, c.targets, testutil.ToFloat64(c.nodes[1].targets)+testutil.ToFloat64(c.nodes[2].targets))
		c.requireScraped(2, 1)
	})
}

func TestFailedScrapePool(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	server.Close()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	dir := t.TempDir()
	runFakeNodes(t, ShardSpread, -1, func(c *fakeNodes) {
		c.targets = 12
		for _, n := range c.nodes {
			n.configure(c.targets, fmt.Sprintf("tls_config: {ca_file: %q},", filepath.Join(dir, n.ID())))
		}
		up, _ := c.observe(2 * time.Minute)
		require.Empty(c.t, up, "Prometheus scrapes nothing either")
		require.EqualValues(c.t, c.targets, c.nodes[0].countUnscraped())
		require.Contains(c.t, c.nodes[0].scrapeHealth().Detail, "failed to start (j)")
		require.Contains(c.t, c.nodes[0].scrapeHealth().Detail, "no such file")

		var repaired []string
		for _, n := range c.nodes {
			require.NoError(c.t, os.WriteFile(filepath.Join(dir, n.ID()), ca, 0o600))
			repaired = append(repaired, n.ID())
			time.Sleep(10 * time.Second)
			c.requireSteady(repaired...)
		}
		require.Zero(c.t, c.nodes[0].countUnscraped())
	})
}

// Targets that one node's discovery loses have no gap and no stale markers. Once most nodes have
// lost them, they are no longer scraped.
func TestLostDiscovery(t *testing.T) {
	runFakeNodes(t, ShardSpread, 12, func(c *fakeNodes) {
		time.Sleep(30 * time.Second)
		c.nodes[0].discover(0)
		c.requireScraped(8, 1)
		c.requireSteady("n2", "n3")
		require.Contains(c.t, c.nodes[0].discoveryHealth().Detail, "lacks 12 targets")
		require.Empty(c.t, c.nodes[1].discoveryHealth().Detail)

		c.nodes[0].discover(c.targets)
		c.requireScraped(2, 1)
		c.requireSteady("n1", "n2", "n3")

		c.nodes[0].discover(0)
		time.Sleep(3 * time.Second)
		c.nodes[1].discover(0)
		c.nodes[2].discover(0)
		time.Sleep(7 * time.Second)
		c.requireLeftToLeader()
	})
}

// A node that returns without its targets, as after a restart with a slow or broken discovery, leaves
// them with its peers from the first moment.
func TestReturningNodeTakesOnlyDiscoveredTargets(t *testing.T) {
	runFakeNodes(t, ShardSpread, 12, func(c *fakeNodes) {
		time.Sleep(30 * time.Second)
		c.network.Cut("n1", "n3")
		c.network.Cut("n2", "n3")
		c.nodes[2].discover(0)
		time.Sleep(30 * time.Second)
		c.network.Repair()
		c.requireScraped(8, 1)
		c.requireSteady("n1", "n2")
	})
}

// requireLeftToLeader checks that no node has a target or writes a sample for one.
func (c *fakeNodes) requireLeftToLeader() {
	up, _ := c.observe(3 * fakeInterval)
	require.Empty(c.t, up)
	for _, n := range c.nodes {
		require.Empty(c.t, n.inventory.Load().targets)
	}
}

// Removed targets stop even if the nodes refresh their discovery so far apart that the targets
// change owners in between.
func TestStaggeredRemoval(t *testing.T) {
	runFakeNodes(t, ShardSpread, 12, func(c *fakeNodes) {
		for _, n := range c.nodes {
			time.Sleep(40 * time.Second)
			n.discover(0)
		}
		time.Sleep(time.Second)
		c.requireLeftToLeader()
	})
}

// Nodes that cannot reach each other learn from the third node who scrapes which targets.
func TestCutLink(t *testing.T) {
	runFakeNodes(t, ShardSpread, 12, func(c *fakeNodes) {
		time.Sleep(30 * time.Second)
		c.network.Cut("n2", "n3")
		c.network.Cut("n3", "n2")
		c.requireSteady("n1", "n2", "n3")
		c.respond(unauthorized, c.nodes[2])
		time.Sleep(30 * time.Second)
		nodes, _ := c.requireScraped(2, 1)
		require.Equal(c.t, []string{"n1", "n2"}, nodes)
	})
}

// The last report of a node that nobody reaches does not keep its targets from moving.
func TestStaleReportExpires(t *testing.T) {
	runFakeNodes(t, ShardSpread, 12, func(c *fakeNodes) {
		time.Sleep(30 * time.Second)
		c.network.Cut("n1", "n3")
		c.network.Cut("n2", "n3")
		require.NoError(c.t, c.nodes[2].Stop(context.Background()))
		time.Sleep(5 * time.Second)
		c.requireSteady("n1", "n2")
	})
}

func TestNodeCannotCommit(t *testing.T) {
	runFakeNodes(t, ShardSpread, 12, func(c *fakeNodes) {
		time.Sleep(30 * time.Second)
		c.locked(func() { c.nodes[2].commitErr = context.DeadlineExceeded })
		time.Sleep(2 * fakeInterval)
		nodes, _ := c.requireScraped(8, 1)
		require.Equal(c.t, []string{"n1", "n2"}, nodes)
		c.locked(func() { c.nodes[2].commitErr = nil })
		c.requireScraped(4, 1)
		c.requireSteady("n1", "n2", "n3")
	})
}

// A node without any jobs gets no discovery update at all.
func TestNodeWithoutJobs(t *testing.T) {
	runFakeNodes(t, ShardSpread, -1, func(c *fakeNodes) {
		c.targets = 12
		c.nodes[0].configure(c.targets, "")
		c.nodes[1].configure(c.targets, "")
		time.Sleep(20 * time.Second)
		c.requireSteady("n1", "n2")
	})
}

// A declined target that has since gone down for all nodes no longer counts against this node.
func TestDeclineExpiresWhenTargetIsDown(t *testing.T) {
	runFakeNodes(t, ShardSpread, 12, func(c *fakeNodes) {
		c.respond(refused, c.nodes[0])
		time.Sleep(90 * time.Second)
		require.NotEmpty(c.t, c.nodes[0].scrapeHealth().Detail)
		c.respond(refused, c.nodes...)
		time.Sleep(time.Minute)
		for _, n := range c.nodes {
			require.Empty(c.t, n.scrapeHealth().Detail)
		}
		c.requireScraped(2, 0)
	})
}

// Peers take over from a node whose commits hang, without waiting for the commits to time out.
func TestNodeWithStalledCommits(t *testing.T) {
	runFakeNodes(t, ShardSpread, 60, func(c *fakeNodes) {
		time.Sleep(30 * time.Second)
		c.locked(func() { c.nodes[2].commitErr, c.nodes[2].commitDelay = context.DeadlineExceeded, 10*time.Second })
		time.Sleep(9 * time.Second)
		require.EqualValues(c.t, c.targets, testutil.ToFloat64(c.nodes[0].targets)+testutil.ToFloat64(c.nodes[1].targets))
	})
}

// A stall of all nodes moves no targets, although it starts and ends at different times on each.
func TestSharedStallMovesNothing(t *testing.T) {
	runFakeNodes(t, ShardSpread, 240, func(c *fakeNodes) {
		time.Sleep(30 * time.Second)
		for _, n := range c.nodes {
			n.moves.Reset()
		}
		for _, n := range c.nodes {
			c.locked(func() { n.commitDelay = 8 * time.Second })
			time.Sleep(500 * time.Millisecond)
		}
		time.Sleep(8 * time.Second)
		for _, n := range c.nodes {
			c.locked(func() { n.commitDelay = 0 })
		}
		time.Sleep(30 * time.Second)
		for _, n := range c.nodes {
			require.Zero(c.t, testutil.ToFloat64(n.moves.WithLabelValues("in")), n.ID())
		}
	})
}
