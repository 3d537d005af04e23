// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
)

// requireMachines checks that all running nodes group the members as in want, which has a letter
// for the machine of each member.
func requireMachines(t *sim, nodes []*testNode, want string) {
	t.Helper()
	time.Sleep(20 * time.Second)
	for _, n := range nodes {
		if n.down {
			continue
		}
		machines, many := n.Roster.Machines()
		got, letters := "", map[string]string{}
		for _, id := range slices.Sorted(maps.Keys(machines)) {
			if letters[machines[id]] == "" {
				letters[machines[id]] = string(rune('a' + len(letters)))
			}
			got += letters[machines[id]]
		}
		require.Equal(t, want, got, n.ID())
		require.Equal(t, want != "aaa", many, n.ID())
	}
}

func TestMachinesBehindOneAddress(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, func(c *cluster.Config) {
			c.SetLoopback(map[string]string{"n0": "first", "n1": "second", "n2": "second"}[c.NodeID])
		})
		requireMachines(t, nodes, "abb")
		for _, n := range nodes { // A node that is down stays on its machine.
			n.stop()
			requireMachines(t, nodes, "abb")
			n.start()
			n.waitReady()
		}
	})
}

// A reboot changes the loopback ID, and one node may return much later than the others.
func TestRebootDoesNotSplitAMachine(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, func(c *cluster.Config) { c.SetLoopback("first boot") })
		requireMachines(t, nodes, "aaa")
		for _, n := range nodes {
			n.stop()
			n.cfg.SetLoopback("second boot")
		}
		nodes[0].start()
		nodes[1].start()
		requireMachines(t, nodes, "aaa")
		nodes[2].start()
		requireMachines(t, nodes, "aaa")
	})
}
