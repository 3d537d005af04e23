// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/require"
)

// The defaults apply whether or not the file has the enclosing sections, also to jobs in
// scrape_config_files, which are read later. They do not leak into other loads.
func TestConfigDefaults(t *testing.T) {
	logger := slog.New(slog.DiscardHandler)
	stock, err := config.Load("", logger)
	require.NoError(t, err)
	d := ConfigDefaults{
		LogLevel:           "unset",
		Retention:          config.TSDBRetentionConfig{Time: model.Duration(time.Hour)},
		ExtraScrapeMetrics: true,
		PreferProtobuf:     true,
	}
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "jobs.yml"), []byte("scrape_configs: [{job_name: a}]"), 0o666))
	for _, sections := range []string{"", "global: {scrape_interval: 5s}\nruntime: {gogc: 50}\nstorage: {tsdb: {}}"} {
		cfg, err := d.Load("scrape_config_files: [jobs.yml]\n"+sections, logger)
		require.NoError(t, err)
		cfg.SetDirectory(dir)
		require.Equal(t, d.LogLevel, cfg.Runtime.LogLevel)
		require.Equal(t, d.Retention, *cfg.StorageConfig.TSDBConfig.Retention)
		jobs, err := cfg.GetScrapeConfigs()
		require.NoError(t, err)
		require.True(t, *jobs[0].ExtraScrapeMetrics)
		require.Equal(t, config.DefaultProtoFirstScrapeProtocols, jobs[0].ScrapeProtocols)
	}
	empty, err := d.Load("", logger)
	require.NoError(t, err)
	require.Equal(t, d.Retention, *empty.StorageConfig.TSDBConfig.Retention)

	after, err := config.Load("", logger)
	require.NoError(t, err)
	require.Equal(t, stock, after)
}
