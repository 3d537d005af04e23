// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCheckConfigRelabelsTargets(t *testing.T) {
	t.Chdir(t.TempDir())
	const (
		url        = `[{targets: ["a:1", "http://me:hunter2@b:1"]}]`
		host       = `[{targets: ["a:1"], labels: {path: a/b}}]`
		badAddress = "must be HOST or HOST:PORT"
	)
	for _, tc := range []struct{ groups, relabel, jobError, alertmanagerError string }{
		{url, "{target_label: zone, replacement: a}", "target 2 of group 1", badAddress},
		{url, "{target_label: __address__, replacement: 'prober:1'}", "", ""},
		{url, "{source_labels: [__address__], regex: 'http.*', action: drop}", "", ""},
		{host, "{source_labels: [path], target_label: __address__}", badAddress, badAddress},
		{host, "{source_labels: [typo], target_label: __address__}", "no address", ""},
		{host, "{target_label: __scrape_timeout__, replacement: 1h}", "scrape timeout", ""},
	} {
		for _, discovery := range []string{"static_configs: " + tc.groups, "file_sd_configs: [{files: [targets.yml]}]"} {
			entry := fmt.Sprintf("%s, relabel_configs: [%s]", discovery, tc.relabel)
			jobs := "scrape_configs: [{job_name: a, " + entry + "}]"
			for config, want := range map[string]string{
				jobs:                              tc.jobError,
				"scrape_config_files: [jobs.yml]": tc.jobError,
				"alerting: {alertmanagers: [{" + entry + "}]}": tc.alertmanagerError,
			} {
				writeNodeFiles(t, map[string]string{"c.yml": config, "jobs.yml": jobs, "targets.yml": tc.groups})
				_, failed := checkConfig(t, "c.yml")
				require.Equal(t, want != "", len(failed) > 0, "%s: %v", config, failed)
				require.Contains(t, fmt.Sprint(failed), want, config)
				_, failed = checkConfig(t, "c.yml --syntax-only")
				require.Equal(t, want != "" && strings.Contains(config, "static_configs"), len(failed) > 0, config)
			}
		}
	}
}

func TestCheckExitCodes(t *testing.T) {
	t.Chdir(t.TempDir())
	writeNodeFiles(t, map[string]string{
		"good":      "groups: [{name: a, rules: [{alert: A, expr: up}, {alert: A, expr: up, labels: {x: z}}]}]",
		"twice":     "groups: [{name: a, labels: {x: z}, rules: [{record: r, expr: a}]}, {name: b, rules: [{record: r, expr: b, labels: {x: z}}]}]",
		"bad":       "groups: [{name: a, rules: [{alert: A, expr: up, annotations: {a: '{{ $typo }}'}}]}]",
		"new":       `groups: [{name: a, rules: [{record: a, expr: 'sort_by_label(up, "a")'}]}]`,
		"twice.yml": "rule_files: [twice]",
		"slow.yml":  "scrape_configs: [{job_name: a, scrape_interval: 5m}]",
		"nokey.yml": "scrape_configs: [{job_name: a, tls_config: {cert_file: none}}]",
		"null.yml":  "scrape_configs: [{job_name: a, static_configs: [null], relabel_configs: [{target_label: a}]}]",
		"secrets.yml": `{rule_files: [none, bad], scrape_config_files: [bad], scrape_configs: [{job_name: a, bearer_token_file: none}],
			remote_write: [{url: "http://a", tls_config: {ca_file: none}}]}`,
		"host.json": `[{"targets": ["x"]}]`,
		"filepath.yml": `scrape_configs: [{job_name: a, file_sd_configs: [{files: [host.json]}],
			relabel_configs: [{source_labels: [__meta_filepath], regex: "(?:.*/)?(.*)", target_label: __address__}]}]`,
	})
	stdin, err := os.Open("bad")
	require.NoError(t, err)
	defer stdin.Close()
	defer func(original *os.File) { os.Stdin = original }(os.Stdin)
	os.Stdin = stdin
	const duplicate = `duplicate rule r{x="z"}: rule 1 of group "b" repeats rule 1 of group "a"`
	for _, tc := range []struct {
		args string
		code int
		want string
	}{
		{"rules good good --lint-fatal -o json", 0, `"lint": []`},
		{"rules", 1, "standard input:"},
		{"rules none bad good", 1, "2 of 3 files failed"},
		{"rules new", 1, "not enabled"},
		{"rules new --enable-feature=promql-experimental-functions", 0, "ok"},
		{"rules twice", 0, duplicate},
		{"rules twice --lint-fatal", 3, duplicate},
		{"rules twice bad --lint-fatal", 1, duplicate},
		{"rules twice --lint-fatal --lint=none", 0, "ok"},
		{"rules twice --lint=duplicates", 2, "duplicate-rules, all or none"},
		{"config twice.yml", 0, duplicate}, // The Helm chart would otherwise refuse an upgrade.
		{"config twice.yml --lint-fatal", 3, duplicate},
		{"config twice.yml --lint-fatal --syntax-only", 0, "ok"},
		{"config slow.yml --lint-fatal", 0, "ok"},
		{"config slow.yml --lint-fatal --lint=all", 3, "scrape interval of 5m"},
		{"config slow.yml --lint-fatal --lint=all --query.lookback-delta=6m", 0, "ok"},
		{"config secrets.yml", 1, "no such file"},
		{"config secrets.yml --syntax-only", 0, "ok"},
		{"config nokey.yml --syntax-only", 1, "key_file"},
		{"config null.yml", 1, "null section"},
		{"config filepath.yml", 0, "ok"},
	} {
		stdout, stderr, code := runCLI(t, strings.Fields("check "+tc.args)...)
		require.Equal(t, tc.code, code, "%s: %s%s", tc.args, stdout, stderr)
		require.Contains(t, stdout+stderr, tc.want, tc.args)
	}
}
