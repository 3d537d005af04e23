// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build remove_all_sd

package server

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOmittedDiscoveryNamesTheRemedy(t *testing.T) {
	const jobs = "scrape_configs: [{job_name: a, kubernetes_sd_configs: [{role: pod}]}]"
	included := filepath.Join(t.TempDir(), "jobs.yml")
	require.NoError(t, os.WriteFile(included, []byte(jobs), 0o600))
	for _, text := range []string{
		jobs,
		"scrape_config_files: ['" + included + "']",
		"alerting: {alertmanagers: [{kubernetes_sd_configs: [{role: pod}]}]}",
	} {
		_, err := load(t, text, Config{})
		require.ErrorContains(t, err, `for kubernetes_sd_configs, use "make server"`, text)
	}
	_, err := load(t, "scrape_configs: [{job_name: a, static_config: []}]", Config{})
	require.ErrorContains(t, err, "static_config")
	require.NotContains(t, err.Error(), "make server")
}
