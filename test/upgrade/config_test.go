// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const followPushes = "--config.source=cluster"

func awaitJobs(t *testing.T, n *local.Server, want ...string) {
	t.Helper()
	cl := harness.Clients(t, []*local.Server{n})[0]
	harness.Await(t, deadline, "the jobs", func(ctx context.Context) error {
		var got struct{ ScrapePools []string }
		err := cl.Data(ctx, "/api/v1/scrape_pools", nil, &got)
		if err == nil && !slices.Equal(want, got.ScrapePools) {
			err = fmt.Errorf("%w: %v", errNotYet, got)
		}
		return err
	})
}

// TestRecordedConfig starts a node with two versions of a pushed configuration, and restores its backup.
func TestRecordedConfig(t *testing.T) { forEachRecording(t, "config", testRecordedConfig) }

func testRecordedConfig(t *testing.T, release string) {
	history, err := os.ReadFile(release + ".json")
	require.NoError(t, err)
	all := t.TempDir()
	unpack(t, release, all)
	n := prepareNodeWithFlags(t, []string{followPushes})
	require.NoError(t, os.Remove(n.Dir))
	require.NoError(t, os.Rename(filepath.Join(all, n.Name), n.Dir))
	require.FileExists(t, filepath.Join(n.Dir, "pushed-config/current/token"))
	start(t, n)
	awaitJobs(t, n, "second")
	require.JSONEq(t, string(history), runCommand(t, "config", "history", "--url="+n.Addr, "--output=json"))
	runCommand(t, "config", "rollback", "--url="+n.Addr)
	awaitJobs(t, n, "first")

	restored := prepareNodeWithFlags(t, []string{followPushes})
	start(t, restored)
	runCommand(t, "restore", "--url="+restored.Addr, "--from="+filepath.Join(all, "backups"))
	awaitJobs(t, restored, "second")
}

// TestPushWhileUpgradeIsHeld pushes during an upgrade and after it, and then goes back to 0.6.0,
// which has no pushed configuration.
func TestPushWhileUpgradeIsHeld(t *testing.T) {
	fromReleases(t, func(t *testing.T, previous string) {
		c := startScraping(t, previous)
		level := releaseLevel(t, c)
		first, current := c.Nodes[0], os.Getenv("DEUCALION_BIN")
		i := slices.IndexFunc(first.Flags(), func(flag string) bool { return strings.HasPrefix(flag, "--config.file=") })
		dir := filepath.Dir(strings.TrimPrefix(first.Flags()[i], "--config.file="))
		incompletePush := func() string {
			out, err := exec.CommandContext(t.Context(), current, "config", "push", "--url="+first.Addr, dir).CombinedOutput()
			require.Error(t, err, "%s", out)
			return string(out)
		}
		restartWith(t, first, current)
		harness.TransferLeader(t, c, c.Nodes[1])
		require.Contains(t, incompletePush(), "the leader, node n2, runs a release without pushed configuration")
		harness.TransferLeader(t, c, first)
		require.Contains(t, incompletePush(), "node n3 reads its own files")

		var original [][]string
		for _, n := range c.Nodes {
			original = append(original, n.Flags())
			n.AddFlags(followPushes)
			restartWith(t, n, current)
		}
		awaitUndoable(t, c, level)
		require.Contains(t, runCommand(t, "config", "push", "--url="+first.Addr, dir), "running on n1, n2, n3")

		for i, n := range c.Nodes {
			n.SetFlags(original[i]...)
			restartWith(t, n, previous)
		}
		harness.Same(t, c)
		awaitJobs(t, first, "j")
	}, framework.Release06)
}

// TestUndoUpgradeWithPushedConfig checks that each of the two versions runs the configuration that the
// other has stored, and can return to an earlier one.
func TestUndoUpgradeWithPushedConfig(t *testing.T) {
	fromReleases(t, func(t *testing.T, previous string) {
		c, dir := startRelease(t, previous, followPushes, "--config.file="+os.DevNull), t.TempDir()
		url := "--url=" + c.Nodes[0].Addr
		pushAndSwitch := func(job, bin string) {
			text := "scrape_configs: [{job_name: " + job + "}]\n"
			require.NoError(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(text), 0o600))
			runCommand(t, "config", "push", url, dir)
			for _, n := range c.Nodes {
				restartWith(t, n, bin)
				awaitJobs(t, n, job)
			}
		}
		pushAndSwitch("before", os.Getenv("DEUCALION_BIN"))
		pushAndSwitch("after", previous)
		runCommand(t, "config", "rollback", url)
		for _, n := range c.Nodes {
			awaitJobs(t, n, "before")
		}
	}, framework.LastRelease)
}
