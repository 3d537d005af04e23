// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && record

package upgrade_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// TestMakeLoggedWriters records an outage whose file island/writers is lost, as after a power failure.
// The island's log has a copy of its records.
func TestMakeLoggedWriters(t *testing.T) {
	const release = "testdata/v0.8-logged-writers/outage"
	c := startScraping(t, lastRelease(t)) // A recorded outage holds the level of the previous release.
	level := releaseLevel(t, c)
	for _, n := range c.Nodes {
		harness.Upgrade(t, n)
	}
	awaitUndoable(t, c, level)
	island, data := c.Nodes[2], survive(t, c)
	require.NoError(t, island.Kill())
	require.NoError(t, os.RemoveAll(filepath.Join(island.Dir, "island", "writers")))
	packCluster(t, release, c, data)
	recordOutageSamples(t, release)
}
