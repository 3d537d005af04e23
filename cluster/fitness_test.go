// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

// grayFaults makes single nodes slow or unreachable.
type grayFaults struct {
	slowDisk sync.Map // The keys are node IDs.
	blocked  sync.Map // The keys are addresses that accept no new connections.
	dialed   sync.Map // Maps each connection to the address that was dialed.
}

// closeInbound closes the connections that other nodes have opened to the address.
func (f *grayFaults) closeInbound(address string) {
	for conn, to := range f.dialed.Range {
		if to == address {
			_ = conn.(net.Conn).Close()
		}
	}
}

// firewalled is a network whose existing connections survive a block.
type firewalled struct {
	transport.Network
	faults *grayFaults
}

func (f firewalled) Dial(ctx context.Context, address string) (net.Conn, error) {
	if _, ok := f.faults.blocked.Load(address); ok {
		return nil, syscall.ECONNREFUSED
	}
	conn, err := f.Network.Dial(ctx, address)
	if err == nil {
		f.faults.dialed.Store(conn, address)
	}
	return conn, err
}

func startGrayCluster(t *sim) (f *grayFaults, leader *testNode, rest []*testNode) {
	f = new(grayFaults)
	t.hooks = func(id string, h *cluster.Hooks) {
		h.Network = firewalled{h.Network, f}
		write := h.BeforeWrite
		h.BeforeWrite = func() {
			if _, ok := f.slowDisk.Load(id); ok {
				time.Sleep(150 * time.Millisecond)
			}
			write()
		}
	}
	leader, rest = leaderOf(t, startCluster(t, nil))
	return f, leader, rest
}

// degraded returns the reasons that the node shows in the cluster status.
func (n *testNode) degraded() (reasons []health.Reason) {
	for _, s := range n.Reporter.PollMembers(n.t.Context()) {
		if s.ID == n.ID() {
			for _, c := range protocol.DegradedField.Get(s).Or(nil) {
				reasons = append(reasons, c.Reason)
			}
		}
	}
	return reasons
}

func (n *testNode) requireStepsDown(within time.Duration, reason health.Reason) {
	n.t.Helper()
	require.Eventually(n.t, func() bool { return !n.Roster.IsLeader() }, within, 100*time.Millisecond)
	require.Equal(n.t, []health.Reason{reason}, n.degraded())
	require.Equal(n.t, 1.0, n.metric("deucalion_node_degraded"))
}

func TestLeaderWithSlowDiskStepsDown(t *testing.T) {
	simulate(t, func(t *sim) {
		faults, leader, rest := startGrayCluster(t)
		faults.slowDisk.Store(leader.ID(), true)
		leader.mustWrite(1) // The cluster is idle otherwise.
		leader.requireStepsDown(30*time.Second, health.SlowFsync)
		rest[0].mustWrite(2)

		// An operator may move the leadership back, but it does not stay.
		rest[0].transfer(leader.ID())
		leader.requireStepsDown(5*time.Second, health.SlowFsync)

		faults.slowDisk.Clear()
		require.Eventually(t, func() bool { return leader.degraded() == nil }, 20*time.Second, time.Second)
	})
}

func TestLeaderThatAcceptsNoNewConnectionsStepsDown(t *testing.T) {
	simulate(t, func(t *sim) {
		faults, leader, rest := startGrayCluster(t)
		faults.blocked.Store(leader.Roster.Address(), true)
		// The fault does no harm until a node needs a new connection. The other follower then tests it.
		rest[0].stop()
		rest[0].start()
		leader.requireStepsDown(30*time.Second, health.Unreachable)
		for i, n := range rest {
			n.waitReady()
			n.mustWrite(i)
			require.Empty(t, n.degraded())
		}
	})
}

func TestUnreachableLeaderStepsDownOnce(t *testing.T) {
	simulate(t, func(t *sim) {
		faults, leader, rest := startGrayCluster(t)
		term, _ := leader.LeadingTerm()
		faults.blocked.Store(leader.Roster.Address(), true)
		faults.closeInbound(leader.Roster.Address())
		require.Eventually(t, func() bool { return !leader.Roster.IsLeader() }, 20*time.Second, 100*time.Millisecond)
		time.Sleep(20 * time.Second) // The former leader keeps campaigning, which must not disturb.
		for i, n := range rest {
			require.NoError(t, n.Ready())
			n.mustWrite(i)
			now, _ := n.LeadingTerm()
			require.Equal(t, term+1, now)
		}
	})
}

func TestSlowDisksEverywhereKeepTheLeader(t *testing.T) {
	simulate(t, func(t *sim) {
		faults, leader, rest := startGrayCluster(t)
		term, _ := leader.LeadingTerm()
		for _, n := range append(rest, leader) {
			faults.slowDisk.Store(n.ID(), true)
		}
		for i := range 15 {
			leader.mustWrite(i)
			time.Sleep(2 * time.Second)
		}
		now, leads := leader.LeadingTerm()
		require.True(t, leads)
		require.Equal(t, term, now)
		require.Empty(t, leader.degraded())
	})
}

func TestSuccessorIsTheFittestVoter(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		var broken atomic.Pointer[testNode]
		for _, n := range nodes {
			n.Health.AddHealthCheck(health.BucketAccess, func() health.Result {
				if broken.Load() == n {
					return health.Degradedf("access denied")
				}
				return health.OK()
			})
		}
		broken.Store(nodes[2])
		nodes[0].transfer(nodes[0].ID())
		time.Sleep(time.Second)
		nodes[0].transfer("")
		leader, _ := leaderOf(t, nodes)
		require.Equal(t, nodes[1].ID(), leader.ID())
		leader.Failover.HandOver(t.Context())
		leader, _ = leaderOf(t, nodes)
		require.Equal(t, nodes[0].ID(), leader.ID())
	})
}
