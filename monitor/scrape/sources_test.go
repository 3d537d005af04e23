// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// jobAt returns a job with six instances, each of which is listed at all the given ports.
func jobAt(ports ...int) string {
	var groups []string
	for i := range 6 {
		for _, port := range ports {
			groups = append(groups, fmt.Sprintf("{targets: ['t%d.test:%d'], labels: {instance: t%[1]d}}", i, port))
		}
	}
	return "{job_name: j, static_configs: [" + strings.Join(groups, ",") + "]}"
}

// activePorts returns the sorted ports at which the nodes scrape each instance.
func (c *fakeNodes) activePorts() map[string][]string {
	ports := map[string][]string{}
	for _, n := range c.nodes {
		for _, t := range n.pools.TargetsActive()["j"] {
			instance := t.GetValue("instance")
			ports[instance] = append(ports[instance], t.URL().Port())
			slices.Sort(ports[instance])
		}
	}
	return ports
}

// Nothing is agreed in this test, so the static targets behave like discovered ones.
func TestMovedTargetHasOneSource(t *testing.T) {
	for _, mode := range []ShardMode{ShardSpread, ShardLeader} {
		runFakeNodes(t, mode, -1, func(c *fakeNodes) {
			for _, n := range c.nodes {
				n.load(jobAt(80))
			}
			time.Sleep(fakeInterval)
			for i, want := range []string{"80", "81", "81"} {
				c.nodes[i].load(jobAt(81))
				for step := range 200 {
					time.Sleep(100 * time.Millisecond)
					active, switching := c.activePorts(), i == 1 && step < 30
					require.True(c.t, switching || len(active) == 6, "node %d, step %d: %v", i, step, active)
					for _, ports := range active {
						require.Len(c.t, slices.Compact(ports), 1, "node %d, step %d", i, step)
						require.True(c.t, switching || ports[0] == want, "node %d, step %d: %v", i, step, active)
					}
				}
			}
		})
	}
}

func TestTargetsWithEqualLabelsAreAllScraped(t *testing.T) {
	runFakeNodes(t, ShardSpread, -1, func(c *fakeNodes) {
		c.nodes[0].load(jobAt(80, 81))
		c.nodes[1].load(jobAt(81, 80))
		c.nodes[2].load(jobAt(80))
		time.Sleep(2 * fakeInterval)
		require.Len(c.t, c.activePorts(), 6)
		for _, ports := range c.activePorts() {
			require.Equal(c.t, []string{"80", "81"}, ports)
		}
	})
}

func TestChoiceOfAddress(t *testing.T) {
	// Each letter is the address that one of five voters has, in upper case if the node offers it.
	for state, want := range map[string]string{
		"AAAbb": "AAAbb",
		"Abb":   "Abb",   // Nodes that are down do not move the target.
		"AAbbb": "aabbb", // The old address stops first.
		"aabbb": "aaBBB",
		"aBc":   "aBc",
		"ABB":   "aBB",
		"AB":    "Ab",
		"BA":    "Ba",
		"ba":    "Ba",
		"ab":    "Ab",
		"b":     "B",
	} {
		var nodes []nodeSources
		addresses, got := strings.ToLower(state), ""
		for i, address := range addresses {
			nodes = append(nodes, nodeSources{byID: map[uint64][]uint64{1: {uint64(address)}}})
			if state[i] != addresses[i] {
				nodes[i].offered = nodes[i].byID[1]
			}
		}
		for i, n := range nodes {
			next := addresses[i : i+1]
			if yieldedKeys(1, n.byID[1], nodes, 5) == nil {
				next = strings.ToUpper(next)
			}
			got += next
		}
		require.Equal(t, want, got, state)
	}
}
