// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// termCounter predicts the Raft term of a cluster in which every election is planned.
type termCounter struct {
	t    *testing.T
	c    *local.Cluster
	want uint64
}

func countTerms(t *testing.T, c *local.Cluster) *termCounter {
	t.Helper()
	harness.Leader(t, c)
	return &termCounter{t, c, harness.Term(t, c)}
}

// stop shuts n down. A leader hands over first, which takes one term.
func (x *termCounter) stop(n *local.Server) {
	x.t.Helper()
	if harness.Leader(x.t, x.c) == n {
		x.want++
	}
	require.NoError(x.t, n.Stop())
}

// transferTo makes n the leader, which takes one term unless it already leads.
func (x *termCounter) transferTo(n *local.Server) {
	x.t.Helper()
	if leader := harness.Leader(x.t, x.c); leader != n {
		x.want++
		harness.TransferLeader(x.t, x.c, n)
	}
}

func (x *termCounter) check(when string) {
	x.t.Helper()
	harness.Leader(x.t, x.c)
	require.Equal(x.t, x.want, harness.Term(x.t, x.c), "Raft term %s; a higher one means an unplanned election", when)
}

// TestIdleRollingUpgrade lets each version lead each mix of versions. Without writes, only
// heartbeats keep the followers from starting an election and the leader from stepping down, so the
// timeouts of the two versions must fit together.
func TestIdleRollingUpgrade(t *testing.T) {
	previous := lastRelease(t)
	// idleTime is several election timeouts of the last release, and spans the interval at which a
	// leader commits a heartbeat entry.
	const idleTime = 6 * time.Second
	c := startRelease(t, previous)
	terms := countTerms(t, c)
	last := c.Nodes[len(c.Nodes)-1]
	for _, n := range c.Nodes {
		terms.stop(n)
		harness.Upgrade(t, n)
		harness.Start(t, c) // Waits for the other nodes too.
		terms.check("after the upgrade of " + n.Name)
		if n == last {
			break
		}
		// The last node, which has the earlier version, also leads when it is stopped.
		for _, leader := range []*local.Server{n, last} {
			terms.transferTo(leader)
			time.Sleep(idleTime)
			terms.check("after " + leader.Name + " has led, with the nodes up to " + n.Name + " upgraded")
		}
	}
}
