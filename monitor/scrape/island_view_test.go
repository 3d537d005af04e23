// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
)

// fakeIsland is the view of a node in island mode.
type fakeIsland struct {
	FakeComponents
	lacksTargets bool
}

func (*fakeIsland) Ready() error                         { return cluster.ErrNoLeader }
func (*fakeIsland) IslandRole() (isIsland, covered bool) { return true, false }
func (i *fakeIsland) SetLacksTargets(lacks bool)         { i.lacksTargets = lacks }

// asIsland returns the assignment that n would have as an island whose peers decline the given targets.
func (n *fakeNode) asIsland(declined assign.KeySets) (_ *assignment, lacksTargets bool) {
	view := &fakeIsland{FakeComponents: n}
	s := &Scraper{cluster: FakeCluster(view), pools: n.pools, peers: n.peers, comparer: &discoveryComparer{}, agreement: n.agreement}
	s.comparer.result.Store(&comparison{declined: declined})
	s.declined.Store(&declinedTargets{targetList: newTargetList([]uint64{1}), suspected: 1})
	s.assignState.Store(n.assignState.Load())
	s.inventory.Store(n.inventory.Load())
	a := s.stepAssignment()
	return a, view.lacksTargets
}

func TestIslandAssignment(t *testing.T) {
	runFakeNodes(t, ShardSpread, 12, func(c *fakeNodes) {
		time.Sleep(30 * time.Second)
		n := c.nodes[0]
		_, lacks := n.asIsland(assign.KeySets{"n2": {1}, "n3": nil})
		require.True(c.t, lacks)
		a, lacks := n.asIsland(assign.KeySets{"n2": {1}, "n3": {1}})
		require.False(c.t, lacks, "no other node would do better")

		inv := n.inventory.Load()
		for target := range inv.all {
			require.Equal(c.t, "n1", a.Owner(target.forOwner()))
			_, down := a.LocalOwner([]string{"n2"}, target.forOwner())
			require.False(c.t, down, "a survivor scrapes its own local targets")
			_, down = a.LocalOwner([]string{"crashed"}, target.forOwner())
			require.True(c.t, down)
		}

		h, empty := handover{}, inv.next(catalog{jobs: inv.jobs}, a)
		h.start(inv, empty)
		require.NotEmpty(c.t, h)
		h.finish(empty, n.comparer.latest())
		require.Empty(c.t, h, "no peer takes over from an island")
	})
}
