// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package haproxy_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/framework/netns"
)

// hosts is a cluster with each node in its own network namespace. The load balancer and the clients
// run in the test's namespace.
type hosts struct {
	*netns.Net
	cluster *local.Cluster
}

func startHosts(t *testing.T) *hosts {
	t.Helper()
	if err := netns.Check(); err != nil {
		t.Skip(err)
	}
	net, err := netns.Create(3)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, net.Close()) })
	var o local.ClusterOptions
	for _, h := range net.Hosts {
		o.Hosts = append(o.Hosts, local.Host{Addr: h.Addr, Command: h.Command()})
	}
	h := &hosts{Net: net, cluster: harness.Prepare(t, o)}
	harness.Start(t, h.cluster)
	return h
}

func (h *hosts) of(n *local.Server) *netns.Host { return h.Hosts[slices.Index(h.cluster.Nodes, n)] }

func (h *hosts) unplug(n *local.Server) error { return h.of(n).Unplug() }

func (h *hosts) plug(n *local.Server) error { return h.of(n).Plug() }

// isolate drops packets from the other nodes to n. Clients can still reach n.
func (h *hosts) isolate(n *local.Server) error {
	for _, peer := range h.Hosts {
		if peer != h.of(n) {
			if err := h.drop(n, peer); err != nil {
				return err
			}
		}
	}
	return nil
}

// isolateFromLeader drops only the packets from the leader to n.
func (h *hosts) isolateFromLeader(n *local.Server) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	leader, err := h.cluster.Leader(ctx)
	if err != nil {
		return err
	}
	return h.drop(n, h.of(leader))
}

func (h *hosts) drop(n *local.Server, peer *netns.Host) error {
	return h.of(n).Filter("-A", "INPUT", "-s", peer.Addr, "-j", "DROP")
}

func (h *hosts) heal(n *local.Server) error { return h.of(n).Filter("-F", "INPUT") }

// TestBalancerCut partitions one node at a time under load: from the whole network, from the other
// nodes, or from the leader only.
func TestBalancerCut(t *testing.T) {
	h := startHosts(t)
	b := harness.StartBalancer(t, h.cluster.Nodes)
	s := harness.StartSender(t, b)
	const electionTimeout, maxStaleness = 5 * time.Second, 10 * time.Second // The defaults of the flags.
	written := ledger.New("balanced")
	for _, f := range []fault{
		{name: "follower unplugged", inject: h.unplug, undo: h.plug},
		{name: "leader unplugged", leader: true, inject: h.unplug, undo: h.plug},
		{name: "follower cut off from the nodes", inject: h.isolate, undo: h.heal, notice: electionTimeout},
		{name: "follower cut off from the leader", inject: h.isolateFromLeader, undo: h.heal, notice: maxStaleness},
		{name: "leader cut off from the nodes", leader: true, inject: h.isolate, undo: h.heal, notice: electionTimeout},
	} {
		t.Run(f.name, func(t *testing.T) { testFault(t, b, h.cluster, f, written) })
	}
	s.Finish(t, h.cluster)
	harness.CheckSamples(t, written, harness.Clients(t, h.cluster.Nodes))
}
