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
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/backup"
	"github.com/deucaliondb/deucalion/history/bucket"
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
	requireHeldLevel(t, n)
	awaitJobs(t, n, "second")
	require.JSONEq(t, string(history), runCommand(t, "config", "history", "--url="+n.Addr, "--output=json"))
	runCommand(t, "config", "rollback", "--url="+n.Addr)
	awaitJobs(t, n, "first")

	restored := prepareNodeWithFlags(t, []string{followPushes})
	start(t, restored)
	restore := []string{"restore", "--url=" + restored.Addr, "--from=" + filepath.Join(all, "backups"), "--temp-dir=" + t.TempDir()}
	if lacksSecrets(t, filepath.Join(all, "backups")) {
		out, err := exec.CommandContext(t.Context(), os.Getenv("DEUCALION_BIN"), restore...).CombinedOutput()
		require.Error(t, err)
		saved := regexp.MustCompile(`(?s)the file token.* files in (\S+)`).FindStringSubmatch(string(out))
		require.NotNil(t, saved, "%s", out)
		require.NoError(t, os.WriteFile(filepath.Join(saved[1], "token"), []byte("secret"), 0o600))
		runCommand(t, "config", "push", "--force", "--url="+restored.Addr, saved[1])
	}
	runCommand(t, restore...)
	awaitJobs(t, restored, "second")
}

// lacksSecrets reports whether the configuration in the newest backup of a location lacks its token.
func lacksSecrets(t *testing.T, location string) bool {
	objects, err := bucket.OpenPath(filepath.Join(location, "backup"))
	require.NoError(t, err)
	b, err := backup.Latest(t.Context(), objects, "")
	require.NoError(t, err)
	files, err := b.Config.Files()
	require.NoError(t, err)
	return files["token"] == nil
}

// TestUndoUpgradeWithPushedConfig checks that each of the two versions runs the configuration that the
// other has stored, and can return to an earlier one.
func TestUndoUpgradeWithPushedConfig(t *testing.T) {
	previous := lastRelease(t)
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
}
