// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// lastRelease returns the binary of the last release, and lets t run in parallel.
func lastRelease(t *testing.T) string {
	bin := harness.Build(t, framework.Release(framework.LastRelease))
	t.Parallel()
	return bin
}

// startRelease starts three nodes with the binary of a release, and waits until all are voters.
func startRelease(t *testing.T, bin string, flags ...string) *local.Cluster {
	t.Helper()
	c := harness.Prepare(t, local.ClusterOptions{Bin: bin, Flags: flags})
	harness.Start(t, c)
	awaitMembers(t, c)
	return c
}

// awaitMembers waits until all nodes are voters.
func awaitMembers(t *testing.T, c *local.Cluster) {
	t.Helper()
	cl := c.Nodes[0].Client()
	defer cl.Close()
	harness.Await(t, time.Minute, "all nodes to become voters", func(ctx context.Context) error {
		m, err := cl.Metrics(ctx)
		if err == nil && m.Sum("deucalion_raft_voters") != float64(len(c.Nodes)) {
			err = fmt.Errorf("%v voters", m.Sum("deucalion_raft_voters"))
		}
		return err
	})
}

// requireHeldLevel checks that ready nodes with the data of a release have the level of the last
// release: they must not serve below it, nor go beyond it before the upgrade is confirmed.
func requireHeldLevel(t *testing.T, nodes ...*local.Server) {
	t.Helper()
	for _, n := range nodes {
		require.EqualValues(t, entry.LevelPreviousRelease, levelOf(t, n), "log format level of %s", n.Name)
	}
}

func levelOf(t *testing.T, n *local.Server) uint32 {
	t.Helper()
	cl := n.Client()
	defer cl.Close()
	var status struct{ Level uint32 }
	require.NoError(t, cl.Data(t.Context(), "/api/v1/cluster", nil, &status))
	return status.Level
}
