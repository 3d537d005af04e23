// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/stretchr/testify/require"
)

// Targets with the same URL share an owner, which keeps them as long as it has discovered any of them.
// The other nodes must report the rest.
func TestLostTargetWithSharedURLCountsAsUnscraped(t *testing.T) {
	runFakeNodes(t, ShardSpread, 0, func(c *fakeNodes) {
		discover := func(n *fakeNode, instances ...model.LabelValue) {
			group := &targetgroup.Group{Source: "0"}
			for _, instance := range instances {
				group.Targets = append(group.Targets, model.LabelSet{model.AddressLabel: "t.test:80", model.InstanceLabel: instance})
			}
			(*n.effective.Load())["j"].mechanisms[0].Record([]*targetgroup.Group{group})
		}
		requireUnscraped := func(want float64, nodes []*fakeNode) {
			t.Helper()
			for _, n := range nodes {
				require.Equal(c.t, want, n.countUnscraped(), n.ID())
			}
		}
		for _, n := range c.nodes {
			discover(n, "a", "b")
		}
		time.Sleep(2 * time.Minute)
		requireUnscraped(0, c.nodes)
		i := slices.IndexFunc(c.nodes, func(n *fakeNode) bool { return testutil.ToFloat64(n.targets) == 2 })
		owner, others := c.nodes[i], slices.Delete(slices.Clone(c.nodes), i, i+1)

		discover(owner, "a")
		time.Sleep(3*fakeInterval + coverageSlack)
		requireUnscraped(1, others)

		discover(owner, "a", "b")
		time.Sleep(2 * fakeInterval)
		requireUnscraped(0, c.nodes)
	})
}
