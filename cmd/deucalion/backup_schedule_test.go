// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func TestScheduledBackups(t *testing.T) {
	t.Parallel()
	m, share := newMachinePair(t), t.TempDir()
	// No test run crosses the end of such an interval.
	flags := []string{"--web.enable-admin-api", "--backup.interval=100y"}
	nodes := []*process{m.member(t, 0, flags...), m.member(t, 1, flags...)}
	bases := []string{nodes[0].ready(t), nodes[1].ready(t)}
	write(t, bases[0], "kept", 42)
	scheduled := func(base, to string) (stdout, stderr string, code int) {
		return runCLI(t, "backup", "--if-due", "--keep=2", "--to="+to, "--url="+base)
	}
	lastSuccess := func(base string) string {
		_, _, err := get(base + "/api/v1/query?query=kept&consistency=linearizable")
		require.NoError(t, err)
		_, metrics, err := get(base + "/metrics")
		require.NoError(t, err)
		_, rest, _ := strings.Cut(metrics, "\ndeucalion_backup_last_success_timestamp_seconds ")
		return strings.Fields(rest)[0]
	}

	_, stderr, code := scheduled(bases[0], filepath.Join(share, "unmounted"))
	require.Equal(t, cli.ExitFailed, code)
	require.Contains(t, stderr, "mount the share")
	_, stderr, _ = runCLI(t, "backup", "--if-due", "--to="+share, "--url="+bases[0])
	require.Contains(t, stderr, "needs --keep")
	require.Equal(t, "0", lastSuccess(bases[1]))

	var timers sync.WaitGroup
	codes := make([]int, 4)
	for i := range codes {
		timers.Go(func() { _, _, codes[i] = scheduled(bases[i%2], share) })
	}
	timers.Wait()
	require.Equal(t, make([]int, 4), codes)
	stdout, _, _ := scheduled(bases[1], share)
	require.Contains(t, stdout, "covers this interval")
	manifests, err := filepath.Glob(filepath.Join(share, "backup", "*.json"))
	require.NoError(t, err)
	require.Len(t, manifests, 1)
	first := lastSuccess(bases[0])
	require.NotEqual(t, "0", first)

	require.NoError(t, nodes[1].cmd.Process.Signal(os.Kill))
	nodes[1].exitCode(t)
	bases[1] = m.member(t, 1, flags...).ready(t)
	require.Equal(t, first, lastSuccess(bases[1]))
	_, stderr, code = runCLI(t, "backup", "--to="+t.TempDir(), "--url="+bases[1])
	require.Zero(t, code, stderr)
	require.NotEqual(t, first, lastSuccess(bases[1]), "a manual backup counts too")
}

func TestScheduledBackupOfLongTermStorage(t *testing.T) {
	t.Parallel()
	dir, share := t.TempDir(), t.TempDir()
	config, bucket := filepath.Join(dir, "prometheus.yml"), filepath.Join(dir, "bucket.yml")
	require.NoError(t, os.WriteFile(config, []byte("global: {external_labels: {cluster: eu1}}"), 0o600))
	require.NoError(t, os.WriteFile(bucket, []byte("{type: FILESYSTEM, config: {directory: "+t.TempDir()+"}}"), 0o600))
	base := launch(t, t.TempDir(), "--web.enable-admin-api", "--config.file="+config, "--objstore.config-file="+bucket,
		"--backup.interval=100y", "--no-backup.self-contained").ready(t)
	write(t, base, "kept", 42)
	_, stderr, code := runCLI(t, "bucket", "adopt", "--dry-run", "--url="+base) // It waits for the first listing.
	require.Zero(t, code, stderr)

	stdout, stderr, code := runCLI(t, "backup", "--to="+share, "--url="+base)
	require.Zero(t, code, stderr)
	require.Contains(t, stdout, "self-contained", "the node's flag applies only to scheduled backups")
	stdout, stderr, code = runCLI(t, "backup", "--no-self-contained", "--to="+share, "--url="+base)
	require.Zero(t, code, stderr)
	require.Contains(t, stdout, "without long-term storage")
	stdout, _, _ = runCLI(t, "backup", "list", "--from="+share)
	require.Regexp(t, `(?s)\(self-contained\).*\(without long-term storage\)`, stdout)

	require.NoError(t, os.WriteFile(filepath.Join(share, "backup", "20261224T020000Z-5c1e90ab.json"), []byte("{"), 0o600))
	stdout, stderr, code = runCLI(t, "backup", "--if-due", "--keep=1", "--to="+share, "--url="+base)
	require.Zero(t, code, stderr)
	require.Contains(t, stdout, "without long-term storage")
	_, metrics, err := get(base + "/metrics")
	require.NoError(t, err)
	require.Contains(t, metrics, "\ndeucalion_backup_pruning_failed 1\n", "an unreadable manifest keeps all blocks")
}

func TestBackupWithGapsIsNoSuccess(t *testing.T) {
	t.Parallel()
	dir, longTerm, share := t.TempDir(), t.TempDir(), t.TempDir()
	config, bucket := filepath.Join(dir, "prometheus.yml"), filepath.Join(dir, "bucket.yml")
	require.NoError(t, os.WriteFile(config, []byte("global: {external_labels: {cluster: eu1}}"), 0o600))
	require.NoError(t, os.WriteFile(bucket, []byte("{type: FILESYSTEM, config: {directory: "+longTerm+"}}"), 0o600))
	const unreadable = "01HZZZZZZZZZZZZZZZZZZZZZZZ"
	require.NoError(t, os.Mkdir(filepath.Join(longTerm, unreadable), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(longTerm, unreadable, "meta.json"), []byte("{"), 0o600))
	base := launch(t, t.TempDir(), "--web.enable-admin-api", "--config.file="+config, "--objstore.config-file="+bucket,
		"--backup.interval=100y", "--no-backup.self-contained").ready(t)
	write(t, base, "kept", 42)

	for range 2 { // The first backup does not cover the interval.
		_, stderr, code := runCLI(t, "backup", "--if-due", "--keep=1", "--to="+share, "--url="+base)
		require.Equal(t, cli.ExitFailed, code)
		require.Contains(t, stderr, unreadable)
	}
	_, metrics, err := get(base + "/metrics")
	require.NoError(t, err)
	require.Contains(t, metrics, "\ndeucalion_backup_last_success_timestamp_seconds 0\n")
	stdout, _, _ := runCLI(t, "backup", "list", "--from="+share)
	require.Equal(t, 1, strings.Count(stdout, "(incomplete)"), stdout)
	_, stderr, code := runCLI(t, "backup", "verify", "--from="+share)
	require.Equal(t, cli.ExitFailed, code)
	require.Contains(t, stderr, unreadable)
}
