// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package testnode

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
)

// Node is a node of a real cluster. The caller must shut it down and close its FSM.
type Node struct {
	*cluster.Node
	Config   cluster.Config // Used by the next call to Start.
	FSM      *fsm.FSM
	Registry *prometheus.Registry
	tb       testing.TB
}

// StartCluster starts the nodes n1, n2 and n3. It fills in the directory, ID and addresses in each
// node's copy of c. It does not wait for a leader.
func StartCluster(tb testing.TB, c cluster.Config) []*Node {
	tb.Helper()
	var nodes []*Node
	for i := range 3 {
		n := &Node{Config: c, tb: tb}
		n.Config.Dir, n.Config.NodeID = tb.TempDir(), fmt.Sprintf("n%d", i+1)
		n.Config.BootstrapExpect, n.Config.ListenAddress = 3, "127.0.0.1:0"
		n.Config.Credentials = transport.InsecureCredentials
		n.Config.Logger = Logger(tb).With("node", n.Config.NodeID)
		n.Config.OnFatal = func(err error) { tb.Errorf("fatal: %v", err) }
		for _, other := range nodes {
			n.Config.Peers = append(n.Config.Peers, other.Roster.Address())
		}
		n.Start()
		nodes = append(nodes, n)
	}
	return nodes
}

// Start starts the node from the contents of its data directory.
func (n *Node) Start() {
	n.tb.Helper()
	n.Registry = prometheus.NewRegistry()
	n.Config.Registerer = n.Registry
	snapshots, err := snapshotstore.Open(n.Config.Dir, n.Config.Logger)
	require.NoError(n.tb, err)
	from, _ := snapshots.Latest()
	n.FSM, err = fsm.Open(fsm.Options{Dir: n.Config.Dir, Logger: n.Config.Logger, Registerer: n.Registry}, from)
	require.NoError(n.tb, err)
	n.Node, err = cluster.Open(n.Config, n.FSM, snapshots)
	require.NoError(n.tb, err)
	require.NoError(n.tb, n.Node.Start())
}

// StopOnCleanup calls stop for all nodes concurrently when the test finishes. The context is
// already canceled, because no node remains to take over their work.
func StopOnCleanup[N any](tb testing.TB, nodes []N, stop func(ctx context.Context, n N)) {
	tb.Cleanup(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		var wait sync.WaitGroup
		for _, n := range nodes {
			wait.Go(func() { stop(ctx, n) })
		}
		wait.Wait()
	})
}

// IsLeader reports whether the node believes that it is the leader.
func (n *Node) IsLeader() bool { return n.Roster.IsLeader() }

// Leader waits until one of the nodes is the leader, and returns it.
func Leader[N interface{ IsLeader() bool }](tb testing.TB, nodes []N) (leader N) {
	tb.Helper()
	require.Eventually(tb, func() bool {
		for _, n := range nodes {
			if n.IsLeader() {
				leader = n
				return true
			}
		}
		return false
	}, Timeout, 10*time.Millisecond, "no leader was elected")
	return leader
}
