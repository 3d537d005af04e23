// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
)

// blocksAged returns a directory with a block of one sample for each age in days.
func blocksAged(t *testing.T, ages ...int) string {
	dir := t.TempDir()
	for _, age := range ages {
		series := promql.NewStorageSeries(promql.Series{
			Metric: labels.FromStrings("__name__", "orders"),
			Floats: []promql.FPoint{{T: time.Now().AddDate(0, 0, -age).UnixMilli(), F: 1}},
		})
		_, err := tsdb.CreateBlock([]storage.Series{series}, dir, 0, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
	}
	return dir
}

func TestImportNeedsAChosenRetention(t *testing.T) {
	file := filepath.Join(t.TempDir(), "prometheus.yml")
	writeNodeFiles(t, map[string]string{file: "storage: {tsdb: {retention: {time: 15d}}}"})
	for name, flags := range map[string][]string{
		"unset": nil, "flag": {"--storage.tsdb.retention.time=15d"}, "file": {"--config.file=" + file},
	} {
		t.Run(name, func(t *testing.T) {
			base := launch(t, t.TempDir(), append(flags, "--web.enable-admin-api")...).ready(t)
			// The cluster is empty, so it has no cutoff yet.
			_, stderr, code := runCLI(t, "import", "--url="+base, blocksAged(t, 900))
			require.NotZero(t, code)
			require.Contains(t, stderr, "--storage.tsdb.retention.time=100y")

			args := []string{"import", "--url=" + base, blocksAged(t, 90, 1)}
			if name == "unset" {
				_, stderr, code = runCLI(t, args...)
				require.NotZero(t, code)
				require.Contains(t, stderr, "nothing was imported: the cluster has the default retention")
				args = append(args, "--accept-default-retention")
			}
			stdout, stderr, code := runCLI(t, args...)
			require.Zero(t, code, stderr)
			require.Contains(t, stdout, "of which 0 were already stored")
		})
	}
}

func TestImportBeforeTheFirstPush(t *testing.T) {
	for flag, refused := range map[string]bool{"--log.level=info": true, "--storage.tsdb.retention.time=1y": false} {
		base := launch(t, t.TempDir(), flag, "--config.source=cluster", "--web.enable-admin-api").ready(t)
		_, stderr, code := runCLI(t, "import", "--url="+base, blocksAged(t, 90, 1))
		require.Equal(t, refused, code != 0, stderr)
		require.Equal(t, refused, strings.Contains(stderr, "the cluster has the default retention"), stderr)
	}
}

func TestBackfillNeedsAChosenRetention(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	dir := t.TempDir()
	policy, rules := filepath.Join(dir, "retention.yml"), filepath.Join(dir, "rules.yml")
	writeNodeFiles(t, map[string]string{
		policy: "rules: [{match: kept, retention: 1y}]",
		rules: `groups:
- {name: kept, interval: 1d, rules: [{record: kept, expr: vector(1)}]}
- {name: other, interval: 1d, rules: [{record: other, expr: vector(1)}]}`,
	})
	base := launch(t, t.TempDir(), "--web.enable-admin-api", "--storage.retention.policy-file="+policy).ready(t)
	require.Eventually(t, func() bool {
		_, body, _ := get(base + "/api/v1/admin/tsdb/partitions")
		return strings.Contains(body, "retention_policy") && strings.Contains(body, "longest_ns")
	}, time.Minute, 50*time.Millisecond)
	for args, wantErr := range map[string]string{
		"--group=other --start=30d":        "default retention",
		"--group=other --start=15d":        "",
		"--group=kept --start=30d":         "",
		"--group=kept --start=3y --end=2y": "older than the retention",
	} {
		_, stderr, code := runCLI(t, append([]string{"rules", "backfill", "--url=" + base, rules}, strings.Fields(args)...)...)
		require.Equal(t, wantErr == "", code == 0, "%s: %s", args, stderr)
		require.Contains(t, stderr, wantErr)
	}
}
