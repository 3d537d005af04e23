// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

import (
	"encoding/json"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func withoutSecrets(t *testing.T, b Bundle) Bundle {
	require.NoError(t, b.Validate())
	archive, err := b.Pack()
	require.NoError(t, err)
	once, err := Stored{Version{Number: 1}, archive}.WithoutSecrets()
	require.NoError(t, err)
	twice, err := once.WithoutSecrets()
	require.NoError(t, err)
	require.Equal(t, once, twice)
	public, err := once.Files()
	require.NoError(t, err)
	return public
}

func pemBlock(kind, content string) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: []byte(content)})
}

func TestWithoutSecrets(t *testing.T) {
	const rules = "groups: [{name: a, rules: [{alert: A, expr: up, labels: {code: '500'}}]}] # Why it pages."
	public := withoutSecrets(t, Bundle{
		MainFile: []byte(`# The old password was hunter2.
global: {external_labels: {zone: 007, key: a}}
storage: {tsdb: {retention: {time: 1y}}}
rule_files: [rules.yml]
scrape_config_files: [jobs.yml]
remote_write:
- url: https://user:hunter2@store.invalid/write
  headers: {X-Tenant: &shared hunter2}
scrape_configs:
- job_name: a
  basic_auth: {username: u, password_file: password}
  tls_config: {ca_file: ca.pem, cert_file: both.pem, key_file: both.pem}
  file_sd_configs: [{files: [targets.json]}]
  relabel_configs: [{target_label: __param_token, replacement: hunter2}]
- job_name: b
  authorization: {credentials: *shared}
`),
		"jobs.yml":     []byte("scrape_configs: [{job_name: c, params: {token: [hunter2]}}]\n---\nhunter2"),
		"targets.json": []byte("[\n\t{\"targets\": [\"a:1\"], \"labels\": {\"face\": \"\\ud83d\\ude00\", \"__param_key\": \"hunter2\"}}]"),
		"rules.yml":    []byte(rules),
		"password":     []byte("hunter2"),
		"ca.pem":       append([]byte("hunter2\n"), pemBlock("CERTIFICATE", "ca")...),
		"both.pem":     append(pemBlock("CERTIFICATE", "own"), pemBlock("PRIVATE KEY", "key")...),
	})
	for name, text := range public {
		require.NotContains(t, string(text), "hunter2", name)
	}
	require.Equal(t, []string{
		"the file both.pem",
		"scrape_configs[0].params.token[0] in jobs.yml",
		"the file password",
		"remote_write[0].url in prometheus.yml",
		"remote_write[0].headers.X-Tenant in prometheus.yml",
		"scrape_configs[0].relabel_configs[0].replacement in prometheus.yml",
		"[0].labels.__param_key in targets.json",
	}, public.MissingSecrets())
	require.NotContains(t, public, "both.pem")
	require.Equal(t, pemBlock("CERTIFICATE", "ca"), public["ca.pem"])
	require.Equal(t, rules, string(public["rules.yml"]))
	require.True(t, json.Valid(public["targets.json"]), string(public["targets.json"]))
	require.Error(t, public.Validate(), "no node may run the placeholders")

	storage, err := public.OnlyStorage()
	require.NoError(t, err)
	main, err := parseMain(storage[MainFile])
	require.NoError(t, err)
	require.Equal(t, map[string]string{"zone": "007", "key": "a"}, main.GlobalConfig.ExternalLabels.Map())
	require.Equal(t, "1y", main.StorageConfig.TSDBConfig.Retention.Time.String())
	require.Empty(t, main.ScrapeConfigs)
}

func TestConfigurationWithoutSecretsKeepsItsMeaning(t *testing.T) {
	plain := Bundle{MainFile: []byte("scrape_configs:   [{job_name: a}]\r\n")}
	require.Equal(t, plain, withoutSecrets(t, plain))

	commented := Bundle{MainFile: []byte(`
scrape_configs: # password: hunter2
- &base
  job_name: a
  static_configs: [{targets: ["a:1"], labels: {on: "yes", zone: 007}}]
  relabel_configs:
  - target_label: note
    replacement: >
      one
        two

      three
- {<<: *base, job_name: b}
`)}
	public := withoutSecrets(t, commented)
	require.NoError(t, public.Validate())
	require.NotContains(t, string(public[MainFile]), "hunter2")
	want, err := parseMain(commented[MainFile])
	require.NoError(t, err)
	got, err := parseMain(public[MainFile])
	require.NoError(t, err)
	require.Equal(t, want.String(), got.String())
}

func TestSavedConfigurationNeedsItsSecretsBack(t *testing.T) {
	public := withoutSecrets(t, Bundle{MainFile: []byte("scrape_configs:\n- job_name: a\n  bearer_token: hunter2\n")})
	dir, err := public.SaveTemp(t.TempDir())
	require.NoError(t, err)
	_, _, err = Read(dir)
	require.ErrorContains(t, err, "prometheus.yml: line 3: replace the value with "+removedSecret)

	completed := strings.Replace(string(public[MainFile]), removedSecret, "hunter2", 1)
	require.NoError(t, os.WriteFile(filepath.Join(dir, MainFile), []byte(completed), 0o600))
	files, _, err := Read(dir)
	require.NoError(t, err)
	require.NoError(t, files.Validate())
}
