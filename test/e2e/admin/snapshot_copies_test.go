// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package admin_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/e2e/admin/fill"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// awaitSnapshots repeats "deucalion snapshot list" until it prints exactly the wanted rows.
func awaitSnapshots(t *testing.T, n *local.Server, rows ...string) {
	t.Helper()
	want := strings.Join(append([]string{"NAME STATE NODES"}, rows...), " ")
	harness.Await(t, time.Minute, "the list of snapshots", func(ctx context.Context) error {
		out, err := exec.CommandContext(ctx, os.Getenv("DEUCALION_BIN"), "snapshot", "list", "--url="+n.Addr).CombinedOutput()
		if strings.Join(strings.Fields(string(out)), " ") != want {
			return fmt.Errorf("want %s, but got (%v) %s", want, err, out)
		}
		return nil
	})
}

// TestSnapshotsBelongToCluster removes a snapshot as a script for Prometheus does, and deletes it
// through another node while the third one is down.
func TestSnapshotsBelongToCluster(t *testing.T) {
	t.Parallel()
	c := harness.New(t)
	leader := harness.Leader(t, c)
	script, down := c.Followers(leader)[0], c.Followers(leader)[1]
	cl := harness.Clients(t, []*local.Server{script})[0]
	start := time.Now().Add(-20 * time.Minute).UnixMilli()
	require.NoError(t, cl.Write(t.Context(), fill.Grid{Job: "a", Series: 2, Start: start, Step: 5000, Count: 10}.Make(1)))
	name, err := cl.Snapshot(t.Context())
	require.NoError(t, err)
	var all, others []string
	for _, n := range c.Nodes {
		all = append(all, n.Name)
		if n != script {
			others = append(others, n.Name)
		}
	}
	awaitSnapshots(t, leader, name+" kept "+strings.Join(all, ","))

	require.NoError(t, os.RemoveAll(filepath.Join(script.Dir, "snapshots", name)))
	awaitSnapshots(t, down, name+" removed "+strings.Join(others, ","))

	require.NoError(t, down.Kill())
	out, err := exec.CommandContext(t.Context(), os.Getenv("DEUCALION_BIN"), "snapshot", "delete", name, "--url="+script.Addr).CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), "warning: node "+down.Name)
	require.Contains(t, string(out), "deleted snapshot "+name+" on "+leader.Name)
	missed, err := cl.Snapshot(t.Context())
	require.NoError(t, err)

	require.DirExists(t, filepath.Join(down.Dir, "snapshots", name))
	require.NoError(t, down.Start())
	var stayed []string
	for _, n := range c.Nodes {
		if n != down {
			stayed = append(stayed, n.Name)
		}
	}
	harness.WaitReady(t, down)
	awaitSnapshots(t, down, missed+" kept "+strings.Join(stayed, ","))
}

// TestFailedSnapshotLeavesNoCopies calls a node that cannot create its copy.
func TestFailedSnapshotLeavesNoCopies(t *testing.T) {
	t.Parallel()
	c := harness.New(t)
	broken := c.Nodes[0]
	require.NoError(t, os.WriteFile(filepath.Join(broken.Dir, "snapshots"), nil, 0o666))
	clients := harness.Clients(t, c.Nodes)
	_, err := clients[0].Snapshot(t.Context())
	require.ErrorContains(t, err, "node "+broken.Name)

	// This call also waits until the others have applied the entries of the failed one.
	name, err := clients[1].Snapshot(t.Context())
	require.NoError(t, err, "the failure of another node is only a warning")
	require.NoError(t, os.Remove(filepath.Join(broken.Dir, "snapshots")))
	awaitSnapshots(t, broken, name+" kept "+c.Nodes[1].Name+","+c.Nodes[2].Name)
}
