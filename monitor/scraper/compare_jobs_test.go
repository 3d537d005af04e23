// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"
)

// At each step of a rolling reload, only the majority scrapes the job, without gaps or duplicates.
func TestJobFollowsTheMajority(t *testing.T) {
	for _, change := range []string{"sample_limit: 9,", "metric_relabel_configs: [{action: drop}],", "metrics_path: /other,"} {
		t.Run(change, func(t *testing.T) {
			runFakeNodes(t, ShardSpread, 9, func(c *fakeNodes) {
				time.Sleep(10 * time.Second)
				for i, scrapers := range [][]string{{"n2", "n3"}, {"n1", "n2"}, {"n1", "n2", "n3"}} {
					c.locked(func() { c.nodes[i].reloaded = true })
					c.nodes[i].configure(c.targets, change)
					if change == "metrics_path: /other," {
						// A new URL has another offset within the interval, as in Prometheus.
						time.Sleep(3 * time.Second)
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

func TestOutvotedNodeScrapesWhatOthersDoNot(t *testing.T) {
	runFakeNodes(t, ShardSpread, 9, func(c *fakeNodes) {
		c.targets++
		c.nodes[0].configure(c.targets, "metrics_path: /other,")
		time.Sleep(20 * time.Second)
		require.Contains(c.t, c.nodes[0].configHealth().Detail, "(j)")
		require.EqualValues(c.t, 1, testutil.ToFloat64(c.nodes[0].targets), "only this node has the last target")
		c.requireSteady("n1", "n2", "n3")

		c.locked(func() { c.cut[[2]string{"n1", "n2"}], c.cut[[2]string{"n1", "n3"}] = true, true })
		time.Sleep(10 * time.Second)
		require.EqualValues(c.t, c.targets, testutil.ToFloat64(c.nodes[0].targets), "the majority is down")
	})
}

func TestJobWithoutAMajorityDoesNotMove(t *testing.T) {
	runFakeNodes(t, ShardSpread, 9, func(c *fakeNodes) {
		c.locked(func() { c.nodes[2].oldVersion = true })
		c.nodes[0].configure(c.targets, "sample_limit: 9,")
		time.Sleep(10 * time.Second)
		c.requireSteady("n1", "n2", "n3")
		require.Empty(c.t, c.nodes[0].configHealth().Detail)
	})
}
