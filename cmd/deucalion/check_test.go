// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func writeNodeFiles(t *testing.T, files map[string]string) {
	for name, text := range files {
		require.NoError(t, os.WriteFile(name, []byte(text), 0o600))
	}
}

// checkConfig returns the names of the files that pass, and the errors of the others.
func checkConfig(t *testing.T, args string) (passed []string, failed map[string]string) {
	t.Helper()
	stdout, stderr, code := runCLI(t, strings.Fields("check config -o json "+args)...)
	var files checkedFiles
	require.NoError(t, json.Unmarshal([]byte(stdout), &files), stderr)
	failed = map[string]string{}
	for _, f := range files {
		if f.Result == "ok" {
			passed = append(passed, filepath.Base(f.File))
		} else {
			failed[filepath.Base(f.File)] = f.Error
		}
	}
	require.Equal(t, min(len(failed), cli.ExitFailed), code)
	require.NotContains(t, stdout+stderr, "hunter2")
	return passed, failed
}

func TestCheckConfigReportsEveryFile(t *testing.T) {
	t.Chdir(t.TempDir())
	_, stderr, code := runCLI(t, "check", "config")
	require.Equal(t, cli.ExitFailed, code)
	require.Contains(t, stderr, "name the file")

	key, _, _ := runCLI(t, "keygen")
	files := map[string]string{
		"a.rules": "groups: []", "b.rules": "groups: []", "jobs[1].yml": "scrape_configs: [{job_name: b}]",
		"targets.json": `[{"targets": ["a:1"]}]`, "web.yml": "{}", "roles.yml": "users: {me: [admin]}",
		"policy.yml": "rules: []", "bucket.yml": "{type: FILESYSTEM, config: {directory: bucket}}", "key": key,
	}
	names := append(slices.Collect(maps.Keys(files)), "token")
	writeNodeFiles(t, files)
	writeNodeFiles(t, map[string]string{"token": "hunter2", "prometheus.yml": `
global: {query_log_file: log}
rule_files: ["*.rules", "none/*.yml"]
scrape_config_files: ["jobs*.yml"]
scrape_configs: [{job_name: a, bearer_token_file: token, file_sd_configs: [{files: [targets.json, later.yml]}]}]`})
	const flags = "--web.config.file=web.yml --web.roles.file=roles.yml --storage.retention.policy-file=policy.yml " +
		"--objstore.config-file=bucket.yml --cluster.key-file=key --web.enable-admin-api"
	passed, failed := checkConfig(t, flags)
	require.Empty(t, failed)
	require.ElementsMatch(t, append([]string{"prometheus.yml", "log"}, names...), passed)
	entries, err := os.ReadDir(".")
	require.NoError(t, err)
	require.Len(t, entries, len(names)+1, "the check must not create files")

	for name := range files {
		files[name] = "mistake: 1"
	}
	writeNodeFiles(t, files)
	require.NoError(t, os.Remove("token"))
	_, failed = checkConfig(t, flags)
	require.ElementsMatch(t, names, slices.Collect(maps.Keys(failed)))
	require.Contains(t, failed["targets.json"], "line 1: ")
	_, failed = checkConfig(t, "one.yml two.yml --config.file=three.yml --cluster.tls-config=web.yml")
	require.Len(t, failed, 4)
}

func TestCheckConfigFindsMistakes(t *testing.T) {
	t.Chdir(t.TempDir())
	writeNodeFiles(t, map[string]string{
		"text": "hunter2", "1.jobs": "scrape_configs: [{job_name: a}]", "2.jobs": "scrape_configs: [{job_name: a}]",
		"new.rules": `groups: [{name: a, rules: [{record: a, expr: 'sort_by_label(up, "a")'}]}]`,
	})
	for config, want := range map[string]string{
		"global:\n\tscrape_interval: 1m":        "indented with a tab",
		"global: {query_log_file: missing/log}": "cannot write to",
		"groups: []":                            "looks like a rule file",
		"rule_files: [typo.yml]":                "no such file",
		"scrape_configs: [{job_name: a, file_sd_configs: [{files: [bom.json]}]}]": "byte order mark",
		"rule_files: [new.rules]":                                           "not enabled",
		"scrape_config_files: ['*.jobs']":                                   "multiple scrape configs",
		"scrape_configs: [{job_name: a, tls_config: {ca_file: text}}]":      `job "a": tls_config`,
		"scrape_configs: [{job_name: a, http_headers: {X: {files: [no]}}}]": "no such file",
		"alerting: {alertmanagers: [{tls_config: {ca_file: text}}]}":        "alertmanagers: tls_config",
		"remote_write: [{url: 'http://a'}, {url: 'http://a'}]":              "duplicate",
		"remote_read: [{url: 'http://me:hunter2%@a'}]":                      "percent-encoded",
	} {
		writeNodeFiles(t, map[string]string{"c.yml": config, "bom.json": "\ufeff[]"})
		stdout, _, code := runCLI(t, "check", "config", "c.yml")
		require.Equal(t, cli.ExitFailed, code, config)
		require.Contains(t, stdout, want)
		require.NotContains(t, stdout, "hunter2")
	}
	writeNodeFiles(t, map[string]string{"c.yml": "rule_files: [new.rules]"})
	_, failed := checkConfig(t, "c.yml --enable-feature=promql-experimental-functions")
	require.Empty(t, failed)
}

func TestCheckConfigContactsNothing(t *testing.T) {
	t.Chdir(t.TempDir())
	s := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("request for %s", r.URL) }))
	defer s.Close()
	host := s.Listener.Addr().String()
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", s.URL)
	t.Setenv("GCE_METADATA_HOST", host)
	config := strings.ReplaceAll(`
remote_write: [{url: "URL", sigv4: {region: a}}, {url: "URL", sigv4: {region: b}}, {url: "URL", google_iam: {}}]
remote_read: [{url: "URL", oauth2: {client_id: a, token_url: "URL"}}]
scrape_configs: [{job_name: a, http_sd_configs: [{url: "URL"}]}]`, "URL", s.URL)
	for _, bucket := range []string{
		"{type: GCS, config: {bucket: b}}",
		"{type: S3, config: {bucket: name, endpoint: 'HOST', sts_endpoint: 'http://HOST', insecure: true}}",
		"{type: AZURE, config: {storage_account: a, container: c, storage_connection_string: 'AccountName=a;AccountKey=YQ==;BlobEndpoint=http://HOST'}}",
	} {
		writeNodeFiles(t, map[string]string{"prometheus.yml": config, "bucket.yml": strings.ReplaceAll(bucket, "HOST", host)})
		_, failed := checkConfig(t, "--objstore.config-file=bucket.yml")
		require.Empty(t, failed)
	}
}

func TestCheckConfigWarnsAboutSkippedRuleFiles(t *testing.T) {
	elsewhere := t.TempDir()
	t.Chdir(t.TempDir())
	require.NoError(t, os.MkdirAll("config/rules", 0o700))
	writeNodeFiles(t, map[string]string{
		"config/prometheus.yml": "rule_files: [rules/*.y*ml]", "config/rules/a.yml": "groups: []", "config/rules/node.rules": "groups: []",
		"config/other.yml": "rule_files: ['*.yaml', " + elsewhere + "/*.yml]", elsewhere + "/b.yaml": "groups: []",
	})
	_, pushWarnings, err := config.Read("config")
	require.NoError(t, err)
	require.Len(t, pushWarnings, 1)
	absolute, err := filepath.Abs("config")
	require.NoError(t, err)
	for _, path := range []string{"config", "config/prometheus.yml", absolute} {
		_, stderr, code := runCLI(t, "check", "config", path)
		require.Zero(t, code, stderr)
		require.Contains(t, stderr, pushWarnings[0])
	}
	_, stderr, _ := runCLI(t, "check", "config", "config/other.yml")
	require.Contains(t, stderr, "leaves out "+elsewhere+"/b.yaml;")
	require.NotContains(t, stderr, "other.yml;", "the configuration is no rule file")
	_, stderr, _ = runCLI(t, "check", "config", "--syntax-only", "config")
	require.Empty(t, stderr)
}
