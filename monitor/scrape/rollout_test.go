// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/require"
)

// agree lets the nodes exchange their hashes, and act on the result.
func (c *fakeNodes) agree() {
	for range 2 { // A commit changes what the nodes keep.
		c.agreement.Sync(nil)
		time.Sleep(100 * time.Millisecond)
	}
}

// load applies the given scrape_configs. In them, TARGETS stands for the nine usual targets.
func (n *fakeNode) load(jobs string) {
	const targets = "'t0.test:80', 't1.test:80', 't2.test:80', 't3.test:80', 't4.test:80', 't5.test:80', 't6.test:80', 't7.test:80', 't8.test:80'"
	cfg, err := config.Load("global: {scrape_interval: 15s}\nscrape_configs: ["+strings.ReplaceAll(jobs, "TARGETS", targets)+"]", slog.New(slog.DiscardHandler))
	require.NoError(n.c.t, err)
	require.NoError(n.c.t, n.ApplyConfig(cfg))
}

const usualJob = "{job_name: j, static_configs: [{targets: [TARGETS]}]}"

var jobChanges = map[string]string{
	"limit":         "{job_name: j, sample_limit: 9, static_configs: [{targets: [TARGETS]}]}",
	"path":          "{job_name: j, metrics_path: /other, static_configs: [{targets: [TARGETS]}]}",
	"static label":  "{job_name: j, static_configs: [{targets: [TARGETS], labels: {a: b}}]}",
	"name":          "{job_name: renamed, static_configs: [{targets: [TARGETS]}]}",
	"name and path": "{job_name: renamed, metrics_path: /other, static_configs: [{targets: [TARGETS]}]}",
}

// At each step of a rolling reload, every target is scraped once. The first node keeps its share.
func TestJobFollowsTheMajority(t *testing.T) {
	for name, changed := range jobChanges {
		t.Run(name, func(t *testing.T) {
			runFakeNodes(t, ShardSpread, 9, func(c *fakeNodes) {
				c.agree()
				time.Sleep(10 * time.Second)
				for i, scrapers := range [][]string{{"n1", "n2", "n3"}, {"n1", "n2"}, {"n1", "n2", "n3"}} {
					c.nodes[i].load(changed)
					c.agree()
					if i == 1 && name != "limit" {
						time.Sleep(3 * fakeInterval) // The old series end, and the new ones have other offsets.
					} else {
						c.requireScraped(1, 1)
					}
					c.requireSteady(scrapers...)
					require.Equal(c.t, i == 0, c.nodes[0].configHealth().Detail != "")
					require.Equal(c.t, i == 1, c.nodes[2].configHealth().Detail != "")
				}
			})
		})
	}
}

// An island applies a reload at once, and leaves the job to the majority afterwards.
func TestReloadInIslandMode(t *testing.T) {
	runFakeNodes(t, ShardSpread, 9, func(c *fakeNodes) {
		c.agree()
		n := c.nodes[0]
		n.agreement.SetSuspended(true)
		n.load(jobChanges["limit"])
		time.Sleep(20 * time.Second)
		require.EqualValues(t, 9, (*n.effective.Load())["j"].SampleLimit)
		require.Empty(t, n.inventory.Load().withheld.targets)

		n.agreement.SetSuspended(false)
		c.agree()
		time.Sleep(20 * time.Second)
		c.requireSteady("n2", "n3")
	})
}

// A node that starts with another file has no agreed settings to keep.
func TestNodeThatStartsWithAnotherFile(t *testing.T) {
	for name, changed := range jobChanges {
		t.Run(name, func(t *testing.T) {
			runFakeNodes(t, ShardSpread, -1, func(c *fakeNodes) {
				c.nodes[1].load(usualJob)
				c.nodes[2].load(usualJob)
				c.targets = 9
				c.agree()
				c.nodes[0].load(changed)
				c.agree()
				time.Sleep(20 * time.Second)
				c.requireSteady("n2", "n3")
				require.NotEmpty(c.t, c.nodes[0].configHealth().Detail)

				c.network.Cut("n1", "n2")
				c.network.Cut("n1", "n3")
				time.Sleep(15 * time.Second)
				require.EqualValues(c.t, c.targets, testutil.ToFloat64(c.nodes[0].targets), "no live node has the agreed settings")
			})
		})
	}
}

func TestNodeThatStartsWithFewerTargetsLeavesNoGap(t *testing.T) {
	runFakeNodes(t, ShardSpread, -1, func(c *fakeNodes) {
		c.nodes[1].load(usualJob)
		c.nodes[2].load(usualJob)
		c.nodes[0].configure(1, "")
		c.agree()
		time.Sleep(discoveryGrace - 500*time.Millisecond)
		require.EqualValues(c.t, 9, testutil.ToFloat64(c.nodes[1].targets)+testutil.ToFloat64(c.nodes[2].targets))
	})
}

func TestRemovedJobIsNotRevived(t *testing.T) {
	runFakeNodes(t, ShardSpread, 9, func(c *fakeNodes) {
		c.agree()
		time.Sleep(10 * time.Second)
		c.nodes[0].load("")
		c.agree()
		c.requireSteady("n1", "n2", "n3")
		c.nodes[1].load("")
		c.agree()
		_, requests := c.observe(3 * fakeInterval)
		require.Zero(c.t, requests)
	})
}

func TestJobOfOneNodeKeepsItsOwnTargets(t *testing.T) {
	const own = "{job_name: own, static_configs: [{targets: ['t9.test:80']}]}"
	for name, jobs := range map[string]string{"besides the agreed job": usualJob + "," + own, "instead of it": own} {
		t.Run(name, func(t *testing.T) {
			runFakeNodes(t, ShardSpread, -1, func(c *fakeNodes) {
				c.nodes[0].load(jobs)
				c.nodes[1].load(usualJob)
				c.nodes[2].load(usualJob)
				c.targets = 10
				c.agree()
				time.Sleep(20 * time.Second)
				c.requireSteady("n1", "n2", "n3")
				require.Empty(c.t, c.nodes[0].configHealth().Detail)
			})
		})
	}
}

func TestJobWithoutAMajorityDoesNotMove(t *testing.T) {
	runFakeNodes(t, ShardSpread, 9, func(c *fakeNodes) {
		c.agree()
		for i, limit := range []string{"7", "8", "9"} {
			c.nodes[i].configure(c.targets, "sample_limit: "+limit+",")
			c.agree()
		}
		time.Sleep(10 * time.Second)
		c.requireSteady("n1", "n2", "n3")
		for _, n := range c.nodes {
			require.Empty(c.t, n.configHealth().Detail)
		}
	})
}

func TestLocalTargetOfSharedJobFollowsItsNode(t *testing.T) {
	job := func(local string) string {
		return "{job_name: j, static_configs: [{targets: [TARGETS]}, " + local + "]}"
	}
	for changed, instance := range map[string]string{
		"{targets: ['localhost:81']}":                          "n1:81",
		"{targets: ['localhost:80'], labels: {instance: own}}": "own",
	} {
		runFakeNodes(t, ShardSpread, -1, func(c *fakeNodes) {
			for _, n := range c.nodes {
				n.ownMachine.Store(true)
				n.load(job("{targets: ['localhost:80']}"))
			}
			c.agree()
			time.Sleep(fakeInterval)
			c.nodes[0].load(job(changed))
			c.agree()
			time.Sleep(2 * fakeInterval)
			active := c.activePorts()
			require.Len(c.t, active, 9+3)
			require.Contains(c.t, active, instance)
			require.NotContains(c.t, active, "n1:80")
			require.Empty(c.t, c.nodes[0].declined.Load().keys)
			require.Empty(c.t, c.nodes[0].configHealth().Detail)
		})
	}
}
