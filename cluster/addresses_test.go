// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
)

// fakeInterfaces holds the addresses of each node's machine, by node ID.
type fakeInterfaces struct{ sync.Map }

func (f *fakeInterfaces) set(id string, addresses ...string) {
	ips := []net.IP{net.IPv6loopback, net.ParseIP("127.0.0.1"), net.ParseIP("fe80::1")}
	for _, a := range addresses {
		ips = append(ips, net.ParseIP(a))
	}
	f.Store(id, ips)
}

func (f *fakeInterfaces) install(c *cluster.Config, loopback string) {
	id := c.NodeID
	c.SetLoopback(loopback)
	c.SetInterfaceIPs(func() []net.IP {
		stored, _ := f.Load(id)
		ips, _ := stored.([]net.IP)
		return ips
	})
}

// requireShared checks that the running nodes have the given shared addresses for a whole minute.
func requireShared(t *sim, nodes []*testNode, want string) {
	t.Helper()
	for range 120 {
		for _, n := range nodes {
			if !n.down {
				require.Equal(t, want, fmt.Sprint(n.Roster.SharedAddresses()), n.ID())
			}
		}
		time.Sleep(time.Second / 2)
	}
}

func TestSharedAddresses(t *testing.T) {
	simulate(t, func(t *sim) {
		const bridge, floating = "172.17.0.1", "10.0.0.100"
		var interfaces fakeInterfaces
		interfaces.set("n0", "10.0.0.1", bridge, floating)
		interfaces.set("n1", "10.0.0.2", bridge)
		interfaces.set("n2", "10.0.0.3")
		nodes := startCluster(t, func(c *cluster.Config) { interfaces.install(c, c.NodeID) })
		time.Sleep(5 * time.Second)
		requireShared(t, nodes, "["+bridge+"]")

		// A floating address is on both machines for a moment when it moves.
		interfaces.set("n2", "10.0.0.3", floating)
		time.AfterFunc(6*time.Second, func() { interfaces.set("n0", "10.0.0.1", bridge) })
		requireShared(t, nodes, "["+bridge+"]")

		for _, n := range nodes { // Series keep their labels while a machine is down.
			n.stop()
			requireShared(t, nodes, "["+bridge+"]")
			n.start()
			n.waitReady()
		}

		interfaces.set("n1", "10.0.0.2")
		time.Sleep(15 * time.Second)
		requireShared(t, nodes, "[]")
	})
}

func TestNodesOfOneMachineShareNoAddress(t *testing.T) {
	simulate(t, func(t *sim) {
		var interfaces fakeInterfaces
		interfaces.set("n0", "10.0.0.1")
		interfaces.set("n1", "10.0.0.2", "10.0.0.3")
		interfaces.set("n2", "10.0.0.2", "10.0.0.3")
		nodes := startCluster(t, func(c *cluster.Config) {
			interfaces.install(c, map[string]string{"n0": "first", "n1": "second", "n2": "second"}[c.NodeID])
		})
		requireShared(t, nodes, "[]")
	})
}
