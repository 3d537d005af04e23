// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
)

const ownAddress = "10.0.0.1:9190"

func TestBootstrapWithItselfAsPeer(t *testing.T) {
	for name, cfg := range map[string]cluster.Config{
		"IP address":   {ListenAddress: ownAddress, Peers: []string{ownAddress}},
		"default port": {ListenAddress: ownAddress, Peers: []string{"10.0.0.1"}, BootstrapExpect: 1},
		"name":         {ListenAddress: "127.0.0.1:9190", Peers: []string{"localhost:9190"}, BootstrapExpect: 1},
		"discovery":    {ListenAddress: ownAddress, Siblings: &fakeOrchestrator{wanted: 1}, BootstrapExpect: 1},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *sim) {
				cfg.NodeID = "n0"
				n := startNode(t, cfg)
				n.waitNotReadyReason("this node is its only peer")
				n.waitReady()
				n.mustWrite(1)
			})
		})
	}
}

func TestNoBootstrapWhileAnotherPeerMayExist(t *testing.T) {
	for name, cfg := range map[string]cluster.Config{
		"peer is down":                {Peers: []string{ownAddress, "10.0.0.2:9190"}, BootstrapExpect: 1},
		"peer on another port":        {Peers: []string{"10.0.0.1:9191"}, BootstrapExpect: 1},
		"peer does not resolve":       {Peers: []string{ownAddress, "not..a..name:9190"}, BootstrapExpect: 1},
		"discovery fails":             {Peers: []string{ownAddress}, Siblings: &fakeOrchestrator{broken: true}, BootstrapExpect: 1},
		"discovered peer is down":     {Siblings: &fakeOrchestrator{wanted: 2}, BootstrapExpect: 1},
		"lookup with default setting": {Siblings: &fakeOrchestrator{wanted: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *sim) {
				cfg.NodeID, cfg.ListenAddress = "n0", ownAddress
				n := startNode(t, cfg)
				time.Sleep(40 * time.Second)
				_, hasLeader := n.Roster.Leader()
				require.False(t, hasLeader)
			})
		})
	}
}

// All nodes list the first one as their only peer. After a wipe it rejoins them, and it fails the
// readiness check until it votes again.
func TestWipedSeedRejoins(t *testing.T) {
	simulate(t, func(t *sim) {
		start := func(id, address string) *testNode {
			n := startNode(t, cluster.Config{NodeID: id, ListenAddress: address, Peers: []string{ownAddress}, BootstrapExpect: 1})
			n.waitReady()
			n.waitVoter(id)
			return n
		}
		seed := start("n0", ownAddress)
		other := start("n1", "10.0.0.2:9190")
		start("n2", "10.0.0.3:9190")
		seed.mustWrite(1)
		seed.crash()
		seed.wipe()
		seed.start()
		seed.waitReady()
		require.ErrorIs(t, seed.Recovering(), cluster.ErrNotReady)
		time.Sleep(20 * time.Second)
		require.NoError(t, seed.Recovering())
		other.mustWrite(2)
		seed.waitCount(2)
	})
}
