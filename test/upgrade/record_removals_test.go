// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && record

package upgrade_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/usersnapshot"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// TestMakeRemovals records removalsRelease with this tree's binary.
func TestMakeRemovals(t *testing.T) {
	c := harness.New(t)
	harness.AwaitLevel(t, entry.Level, c.Nodes...)
	first, second, third := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	writeOne(t, first, "sample", base)
	cl := harness.Clients(t, c.Nodes)[0]
	var names []string
	for range 3 {
		name, err := cl.Snapshot(t.Context())
		require.NoError(t, err)
		names = append(names, name)
	}
	slices.Sort(names)
	require.NoError(t, third.Stop())
	runCommand(t, "remove-peer", "--url="+first.Addr, "--id="+third.Name)
	require.NoError(t, os.RemoveAll(filepath.Join(first.Dir, "snapshots", names[1])))
	runCommand(t, "snapshot", "delete", "--url="+first.Addr, names[2])
	want := []usersnapshot.Info{
		{Name: names[0], State: usersnapshot.StateKept, Nodes: []string{first.Name, second.Name}},
		{Name: names[1], State: usersnapshot.StateRemoved, Nodes: []string{second.Name}},
	}
	awaitUserSnapshots(t, second, want)
	require.NoError(t, first.Kill())
	require.NoError(t, second.Kill())
	all := t.TempDir()
	for _, n := range c.Nodes {
		require.NoError(t, os.RemoveAll(filepath.Join(n.Dir, "live")))
		require.NoError(t, os.CopyFS(filepath.Join(all, n.Name), os.DirFS(n.Dir)))
	}
	pack(t, removalsRelease, all, want)
}
