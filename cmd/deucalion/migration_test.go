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

	"github.com/deucaliondb/deucalion/history/adopt"
)

// leaveOldData makes dir the data directory of a Prometheus that was killed: samples of a series every minute of the last
// hours, in blocks and, the newest, in the write-ahead log.
func leaveOldData(t *testing.T, dir, name string, hours int) {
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

// tree lists the old files below dir with their checksums.
func tree(t *testing.T, dir string) map[string]uint32 {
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

// The binary was exchanged, the directory kept: all that the old server had is there, the newest samples too, and stays where it was.
func TestStartOnTheDirectoryOfAPrometheus(t *testing.T) {
	dir := t.TempDir()
	leaveOldData(t, dir, "old", 7)
	before := tree(t, dir)
	require.NotEmpty(t, adopt.Blocks(dir))
	have := func(base, name, want string) {
		t.Helper()
		require.Eventually(t, func() bool {
			_, answer, err := get(base + "/api/v1/query?query=count_over_time(" + name + "[1d])")
			return err == nil && strings.Contains(answer, want)
		}, 30*time.Second, 20*time.Millisecond)
	}
	stop := func(p *process) {
		require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
		require.Zero(t, p.exitCode(t))
	}
	p := launch(t, dir)
	have(p.ready(t), "old", `"420"]`)
	const all = "The cluster has all data that a Prometheus has left here"
	require.Eventually(t, func() bool { return strings.Contains(p.log.String(), all) }, 30*time.Second, 20*time.Millisecond)
	require.Equal(t, before, tree(t, dir), "what was there is as it was")
	stop(p)

	p = launch(t, dir)
	have(p.ready(t), "old", `"420"]`)
	require.Eventually(t, func() bool { return strings.Contains(p.log.String(), all) }, 30*time.Second, 20*time.Millisecond)
	require.NotContains(t, p.log.String(), "Found the data of a Prometheus", "once is enough")
	stop(p)

	// The old server has run again for a while.
	leaveOldData(t, dir, "newer", 1)
	p = launch(t, dir)
	have(p.ready(t), "newer", `"60"]`)
}

// An alert that the old server had fires on, although its rule would wait for 20 minutes.
func TestAlertsOfAPrometheusGoOn(t *testing.T) {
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
		_, answer, err := get(base + "/api/v1/alerts")
		return err == nil && strings.Contains(answer, `"state":"firing"`)
	}, 30*time.Second, 50*time.Millisecond)
}
