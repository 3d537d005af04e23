// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"testing"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestUpgradeWithoutKey takes a cluster on loopback through a rolling upgrade and back. In 0.8.0,
// such nodes need no key.
func TestUpgradeWithoutKey(t *testing.T) {
	previous := lastRelease(t)
	c := harness.Prepare(t, local.ClusterOptions{Bin: previous})
	for _, n := range c.Nodes {
		n.RemoveFlag("--cluster.key-file")
	}
	harness.Start(t, c)
	awaitMembers(t, c)
	for _, n := range c.Nodes {
		harness.Upgrade(t, n, "--cluster.insecure")
		harness.Same(t, c)
	}
	restartWith(t, c.Nodes[0], previous)
	harness.Same(t, c)
}
