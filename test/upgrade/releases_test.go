// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// release02 is the commit of 0.2.0. Only an upgrade from it changes the rules of HA elections, makes
// the rules API and retention policies wait for the last node, and takes over a bucket that has no
// ownership records.
const release02 = "4d36677"

// fromReleases runs test in parallel with the binary of each commit. With -short, it omits all but
// the last release.
func fromReleases(t *testing.T, test func(t *testing.T, previous string), commits ...string) {
	t.Parallel()
	for _, commit := range slices.Compact(commits) {
		if testing.Short() && commit != framework.LastRelease {
			continue
		}
		t.Run(commit, func(t *testing.T) {
			previous := harness.Build(t, framework.Release(commit))
			t.Parallel()
			test(t, previous)
		})
	}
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
