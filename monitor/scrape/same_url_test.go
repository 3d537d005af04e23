// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/stretchr/testify/require"
)

// discoverSiblings gives the node one target with the same URL for each letter.
func (n *fakeNode) discoverSiblings(instances string) {
	group := &targetgroup.Group{Source: "0"}
	for _, instance := range instances {
		group.Targets = append(group.Targets, model.LabelSet{model.AddressLabel: "t.test:80", model.InstanceLabel: model.LabelValue(instance)})
	}
	(*n.effective.Load())["j"].mechanisms[0].Record([]*targetgroup.Group{group})
}

func TestTargetsWithTheSameURL(t *testing.T) {
	for name, test := range map[string]struct {
		discovered [3]string // The owner comes first.
		wait       time.Duration
		want       string
	}{
		"the owner loses one":        {[3]string{"a", "ab", "ab"}, fakeInterval, "ab"},
		"two nodes lose one each":    {[3]string{"a", "b", "ab"}, fakeInterval, "ab"},
		"the other two nodes do":     {[3]string{"a", "ab", "b"}, fakeInterval, "ab"},
		"one node lags a removal":    {[3]string{"a", "a", "ab"}, fakeInterval, "a"},
		"only one node keeps it":     {[3]string{"a", "a", "ab"}, removalGrace + fakeInterval, "ab"},
		"the nodes differ in labels": {[3]string{"a", "b", "b"}, removalGrace + fakeInterval, "a"},
	} {
		for _, mode := range []ShardMode{ShardSpread, ShardLeader} {
			t.Run(name+"/"+string(mode), func(t *testing.T) {
				runFakeNodes(t, mode, 0, func(c *fakeNodes) {
					restore := func() {
						for _, n := range c.nodes {
							n.discoverSiblings("ab")
						}
						time.Sleep(2 * time.Minute)
					}
					restore()
					owner := slices.IndexFunc(c.nodes, func(n *fakeNode) bool { return testutil.ToFloat64(n.targets) == 2 })
					for i, instances := range test.discovered {
						c.nodes[(owner+i)%3].discoverSiblings(instances)
					}
					time.Sleep(test.wait)
					up, requests := c.observe(4 * fakeInterval)
					require.Equal(t, test.want, strings.Join(slices.Sorted(maps.Keys(up)), ""))
					require.Equal(t, 4*len(test.want), requests)

					restore()
					c.targets = 2
					c.requireSteady(c.nodes[owner].ID())
				})
			})
		}
	}
}

// runOverlappingJobs runs test on nodes whose jobs a and b have the same target. Job b cannot read
// its token.
func runOverlappingJobs(t *testing.T, test func(*fakeNodes)) {
	runFakeNodes(t, ShardSpread, -1, func(c *fakeNodes) {
		for _, n := range c.nodes {
			cfg, err := config.Load(`scrape_configs:
- {job_name: a, scrape_interval: 1s, static_configs: [{targets: ["t.test:80"], labels: {job: app}}]}
- {job_name: b, bearer_token_file: missing, static_configs: [{targets: ["t.test:80"], labels: {job: app}}]}
- {job_name: c, static_configs: [{targets: ["t.test:80"], labels: {instance: other}}]}`, slog.New(slog.DiscardHandler))
			require.NoError(c.t, err)
			require.NoError(c.t, n.ApplyConfig(cfg))
		}
		time.Sleep(time.Minute)
		test(c)
	})
}

func TestSuccessOfAnotherJobBlamesNoNode(t *testing.T) {
	runOverlappingJobs(t, func(c *fakeNodes) {
		for range 40 {
			time.Sleep(fakeInterval)
			for _, n := range c.nodes {
				require.Zero(c.t, n.declined.Load().unable, n.ID())
			}
		}
	})
}
