// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package compose_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// TestContainerUpgrade follows docs/how-to/compose.md from the last release: it updates the
// files, and replaces the image of one node at a time. Finally, it undoes the upgrade.
func TestContainerUpgrade(t *testing.T) {
	requireEngine(t)
	previous := previousTree(t)
	c := plainCluster(t, newProject(t, previous))
	c.compose(t, "up", "--build", "--detach")
	w := startWorkload(t, c)
	w.requireVersion(t, previous)

	c.copyFiles(t, current)
	c.files = append(c.files, "compose.old-volumes.yaml")
	c.image += "-upgraded"
	c.compose(t, "build")
	for _, node := range nodes {
		c.compose(t, "up", "--detach", "--no-deps", "--wait", node)
		w.requireService(t, node+" upgraded")
	}
	w.requireVersion(t, current)
	w.finish(t)

	// The old volumes may belong to another project, so they are never deleted. The previous Compose
	// file and image find the same data in them.
	c.compose(t, "down", "--volumes")
	c.copyFiles(t, previous)
	c.files = []string{"compose.yaml"}
	c.image = strings.TrimSuffix(c.image, "-upgraded")
	c.compose(t, "up", "--detach")
	w.requireSamples(t)
	w.requireVersion(t, previous)

	c.compose(t, "down", "--volumes", "--timeout=0")
	require.Empty(t, docker(t, "volume", "ls", "--quiet", "--filter", "name="+c.volumes))
}

// imageBinary is the path of the server in a tree.
const imageBinary = "bin/image/root/bin/deucalion"

// previousTree returns a directory with the files of the last release. Its image root is this
// tree's with the release's binary, which saves another build of the server.
func previousTree(t *testing.T) string {
	t.Helper()
	root, err := framework.Root()
	require.NoError(t, err)
	tree := filepath.Join(t.TempDir(), "previous")
	for _, command := range [][]string{
		{"test/tools/scripts/checkout.sh", framework.LastRelease, tree},
		{"cp", "-a", filepath.Join(current, "bin"), tree},
		{"mkdir", filepath.Join(tree, "bin/image/owned/owner")}, // Its Compose file mounts a volume there.
		{"cp", harness.Build(t, framework.Release(framework.LastRelease)), filepath.Join(tree, imageBinary)},
	} {
		_, err := output(t.Context(), root, nil, command[0], command[1:]...)
		require.NoError(t, err)
	}
	return tree
}

// requireVersion checks that all nodes run the version of a tree.
func (c *cluster) requireVersion(t *testing.T, tree string) {
	t.Helper()
	version, err := os.ReadFile(filepath.Join(tree, "VERSION"))
	require.NoError(t, err)
	var status struct {
		Nodes []struct {
			Version string `json:"version"`
		} `json:"nodes"`
	}
	want := strings.TrimSpace(string(version))
	await(t, "version "+want+" on all nodes", func(ctx context.Context) error {
		if err := c.reader.Data(ctx, "/api/v1/cluster", nil, &status); err != nil {
			return err
		}
		require.Len(t, status.Nodes, len(nodes))
		for _, node := range status.Nodes {
			// A build from a git clone appends its revision.
			got, _, _ := strings.Cut(node.Version, "+")
			if got != want {
				return fmt.Errorf("versions: %v", status.Nodes)
			}
		}
		return nil
	})
}
