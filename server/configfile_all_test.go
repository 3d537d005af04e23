// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build !remove_all_sd

package server

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/discovery"
	"github.com/stretchr/testify/require"
)

// moreDiscoveries configures the service discovery mechanisms that Prometheus's test file lacks.
const moreDiscoveries = `
scrape_configs:
- job_name: aws
  aws_sd_configs: [{role: ec2, region: us-east-1}]
  ecs_sd_configs: [{region: us-east-1}]
  elasticache_sd_configs: [{region: us-east-1}]
  msk_sd_configs: [{region: us-east-1}]
  rds_sd_configs: [{region: us-east-1}]
- {job_name: gce, gce_sd_configs: [{project: p, zone: z}]}
- {job_name: serverset, serverset_sd_configs: [{servers: [localhost], paths: [/p]}]}
`

// TestConfigWithEverything loads Prometheus's own conf.good.yml, which has every section. Together
// with moreDiscoveries it covers every service discovery mechanism.
func TestConfigWithEverything(t *testing.T) {
	module, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", "github.com/prometheus/prometheus").Output()
	require.NoError(t, err)
	from := filepath.Join(strings.TrimSpace(string(module)), "config", "testdata")
	text, err := os.ReadFile(filepath.Join(from, "conf.good.yml"))
	require.NoError(t, err)
	rules, err := os.ReadFile(filepath.Join(from, "first.rules"))
	require.NoError(t, err)
	dir := t.TempDir()
	for name, text := range map[string]string{
		"prometheus.yml": string(text) + "\nscrape_config_files: [more.yml]\n", "first.rules": string(rules), "more.yml": moreDiscoveries,
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	c, err := loadFrom(dir, Config{})
	require.NoError(t, err)

	jobs, err := c.File.GetScrapeConfigs()
	require.NoError(t, err)
	kinds := map[string]bool{}
	for _, job := range jobs {
		for _, sd := range job.ServiceDiscoveryConfigs {
			kinds[sd.Name()] = true
		}
	}
	for _, name := range discovery.RegisteredConfigNames() {
		if !kinds[name] {
			t.Errorf("no scrape config uses service discovery %s", name)
		}
	}
	require.Greater(t, len(kinds), 25)
	require.Len(t, c.File.RemoteWriteConfigs, 2)
	require.Len(t, c.File.RemoteReadConfigs, 2)
	require.Len(t, c.File.AlertingConfig.AlertmanagerConfigs, 1)
	require.Equal(t, "localhost:4317", c.File.TracingConfig.Endpoint)
	require.Len(t, c.File.OTLPConfig.PromoteResourceAttributes, 3)
	require.Equal(t, 42, c.File.Runtime.GoGC)
	require.Equal(t, 30*time.Minute, c.Settings().OutOfOrderWindow)
	require.Equal(t, 24*time.Hour, c.Retention(dir).Time)
	require.NotEqual(t, "none", c.Hash)
}

func TestMisspelledDiscoveryDoesNotBlameTheBuild(t *testing.T) {
	_, err := load(t, "scrape_configs: [{job_name: a, kubernets_sd_configs: []}]", Config{})
	require.ErrorContains(t, err, "kubernets_sd_configs")
	require.NotContains(t, err.Error(), "make server")
}
