// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/migrate"
)

// writePrometheusData fills dir like the data directory of a Prometheus server. It writes one
// series with a sample per minute for the given number of hours. The newest samples are only in the
// write-ahead log.
func writePrometheusData(t *testing.T, dir, name string, hours int) {
	t.Helper()
	o := tsdb.DefaultOptions()
	o.NoLockfile = true
	db, err := tsdb.Open(dir, slog.New(slog.DiscardHandler), nil, o, nil)
	require.NoError(t, err)
	db.DisableCompactions()
	now := time.Now()
	for at := now.Add(-time.Duration(hours) * time.Hour); at.Before(now); at = at.Add(time.Minute) {
		a := db.Appender(context.Background())
		_, err := a.Append(0, labels.FromStrings("__name__", name), at.UnixMilli(), 1)
		require.NoError(t, err)
		require.NoError(t, a.Commit())
	}
	require.NoError(t, db.Compact(context.Background()))
	require.NoError(t, db.Close())
}

// prometheusFileSums returns the checksum of each Prometheus file in dir.
func prometheusFileSums(t *testing.T, dir string) map[string]uint32 {
	t.Helper()
	files := map[string]uint32{}
	for _, pattern := range []string{"01*", "wal", "wbl", "chunks_head"} {
		parts, err := filepath.Glob(filepath.Join(dir, pattern))
		require.NoError(t, err)
		for _, part := range parts {
			require.NoError(t, filepath.WalkDir(part, func(p string, d fs.DirEntry, err error) error {
				if err == nil && !d.IsDir() {
					b, err := os.ReadFile(p)
					require.NoError(t, err)
					files[strings.TrimPrefix(p, dir)] = crc32.ChecksumIEEE(b)
				}
				return err
			}))
		}
	}
	return files
}

// A node that starts on the data directory of a Prometheus server serves all of its samples,
// including the newest, and leaves its files unchanged.
func TestMigratePrometheusDataDir(t *testing.T) {
	dir := t.TempDir()
	writePrometheusData(t, dir, "old", 7)
	before := prometheusFileSums(t, dir)
	require.NotEmpty(t, migrate.Blocks(dir))
	have := func(base, name, want string) {
		t.Helper()
		require.Eventually(t, func() bool {
			_, resp, err := get(base + "/api/v1/query?query=count_over_time(" + name + "[1d])")
			return err == nil && strings.Contains(resp, want)
		}, 30*time.Second, 20*time.Millisecond)
	}
	stop := func(p *process) {
		require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
		require.Zero(t, p.exitCode(t))
	}
	p := launch(t, dir)
	have(p.ready(t), "old", `"420"]`)
	const all = "Migration from Prometheus is complete"
	require.Eventually(t, func() bool { return strings.Contains(p.log.String(), all) }, 30*time.Second, 20*time.Millisecond)
	require.Equal(t, before, prometheusFileSums(t, dir), "the Prometheus files must be unchanged")
	stop(p)

	p = launch(t, dir)
	have(p.ready(t), "old", `"420"]`)
	require.Eventually(t, func() bool { return strings.Contains(p.log.String(), all) }, 30*time.Second, 20*time.Millisecond)
	require.NotContains(t, p.log.String(), "Found Prometheus data in the data directory", "the migration must not run again")
	stop(p)

	// Prometheus runs again for a while, as after a rollback.
	writePrometheusData(t, dir, "newer", 1)
	p = launch(t, dir)
	have(p.ready(t), "newer", `"60"]`)
}

// An alert that was firing in Prometheus keeps firing after the migration, although its rule has a
// "for" duration of 20 minutes.
func TestMigrationKeepsAlertsFiring(t *testing.T) {
	dir := t.TempDir()
	o := tsdb.DefaultOptions()
	o.NoLockfile = true
	db, err := tsdb.Open(dir, slog.New(slog.DiscardHandler), nil, o, nil)
	require.NoError(t, err)
	a := db.Appender(t.Context())
	now := time.Now()
	for ago := range 10 {
		at := now.Add(time.Duration(ago-10) * time.Minute)
		_, err := a.Append(0, labels.FromStrings("__name__", "ALERTS_FOR_STATE", "alertname", "Old"), at.UnixMilli(), float64(now.Add(-time.Hour).Unix()))
		require.NoError(t, err)
	}
	require.NoError(t, a.Commit())
	require.NoError(t, db.Close())
	conf, rules := filepath.Join(t.TempDir(), "prometheus.yml"), filepath.Join(t.TempDir(), "rules.yml")
	require.NoError(t, os.WriteFile(rules, []byte("groups: [{name: g, rules: [{alert: Old, expr: vector(1), for: 20m}]}]"), 0o600))
	require.NoError(t, os.WriteFile(conf, []byte("global: {evaluation_interval: 1s}\nrule_files: ["+rules+"]\n"), 0o600))
	base := launch(t, dir, "--config.file="+conf).ready(t)
	require.Eventually(t, func() bool {
		_, resp, err := get(base + "/api/v1/alerts")
		return err == nil && strings.Contains(resp, `"state":"firing"`)
	}, 30*time.Second, 50*time.Millisecond)
}
