// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
)

func TestOnlyChangedJobsAreSynced(t *testing.T) {
	c := catalogOf(t, `  relabel_configs: [{source_labels: [__address__], regex: 'drop.*', action: drop}]`)
	other := *(*c.jobs)["j"].ScrapeConfig
	other.JobName = "other"
	(*c.jobs)["other"] = jobConfig{ScrapeConfig: &other}
	a, inv := spread("n1", "n1"), &inventory{}
	a.Machines = assign.MachinesOf(map[string]string{"n1": "a", "n2": "b"})
	synced := func(sets targetSets) []string {
		c.update(sets)
		before := inv
		inv = before.next(*c, a)
		return slices.Sorted(maps.Keys(inv.changesSince(before)))
	}
	fixed, dropped := addresses("a:1", "localhost:1", "drop-1:1"), addresses("drop-2:1")
	require.Equal(t, []string{"j", "other"}, synced(targetSets{"j": nil, "other": {fixed}}))
	require.False(t, c.update(targetSets{"j": nil, "other": {fixed}}))
	require.Equal(t, []string{"j"}, synced(targetSets{"j": {addresses("b:1")}, "other": {fixed}}))
	invalid := addresses("bad/address")
	for range 2 {
		require.Equal(t, []string{"j"}, synced(targetSets{"j": {invalid}, "other": {fixed}}), "each update must count the failure")
	}
	require.Equal(t, []string{"j"}, synced(targetSets{"j": {dropped}, "other": {fixed}}))
	a = spread("n1", "n2")
	require.Equal(t, []string{"j", "other"}, synced(c.sets), "dropped targets move too")
}

func TestUnchangedTargetsCauseNoWork(t *testing.T) {
	runFakeNodes(t, ShardSpread, 30, func(c *fakeNodes) {
		n := c.nodes[0]
		c.nodes[1].discover(20) // A lasting difference is no change either.
		time.Sleep(5 * time.Minute)
		inv, compared := n.inventory.Load(), n.comparer.latest()
		require.Len(c.t, compared.missing["n2"], 10)
		n.discover(30)
		time.Sleep(time.Minute)
		require.Same(c.t, inv, n.inventory.Load())
		require.Same(c.t, compared, n.comparer.latest())
	})
}
