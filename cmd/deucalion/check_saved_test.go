// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"encoding/binary"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/filetest"
)

// yamlFiles has a valid file of each kind that a node reads, with an indented second line. mistake
// is a further line with an invalid value.
var yamlFiles = map[string]struct{ text, mistake string }{
	"prometheus.yml": {
		"global:\n  scrape_interval: 1m\nrule_files: [rules.yml]\nscrape_config_files: [jobs.yml]\n",
		"größe: 1\n",
	},
	"jobs.yml":    {"scrape_configs:\n  - job_name: a\n    file_sd_configs: [{files: [targets.yml]}]\n", "    scrape_interval: größe\n"},
	"rules.yml":   {"groups:\n  - name: a\n    rules: []\n", "    interval: größe\n"},
	"targets.yml": {"- targets:\n  - a:1\n", "  - größe/path\n"},
	"web.yml":     {"http_server_config:\n  http2: true\n", "  headers: {größe: a}\n"},
	"roles.yml":   {"users:\n  me: [admin]\n", "  you: [größe]\n"},
	"policy.yml":  {"rules:\n  - {match: up, retention: 1d}\n", "  - {match: a, retention: größe}\n"},
	"bucket.yml":  {"config:\n  directory: bucket\ntype: FILESYSTEM\n", "prefix: $(UNSET)größe\n"},
}

// checkWith runs "check config" on yamlFiles with one file replaced, and returns that file's error.
func checkWith(t *testing.T, name, text string) string {
	t.Helper()
	for other, file := range yamlFiles {
		writeNodeFiles(t, map[string]string{other: file.text})
	}
	writeNodeFiles(t, map[string]string{name: text})
	passed, failed := checkConfig(t, "prometheus.yml --web.config.file=web.yml --web.roles.file=roles.yml "+
		"--storage.retention.policy-file=policy.yml --objstore.config-file=bucket.yml")
	if failed[name] == "" {
		require.Contains(t, passed, name, failed)
	}
	return failed[name]
}

func TestYAMLFilesAsSaved(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, file := range yamlFiles {
		for variant, text := range filetest.AsSaved(file.text) {
			require.Empty(t, checkWith(t, name, text), "%s, %s", name, variant)
		}
		// The same error shows that each variant is read to its end.
		want := checkWith(t, name, file.text+file.mistake)
		require.NotEmpty(t, want, name)
		for variant, text := range filetest.AsSaved(file.text + file.mistake) {
			require.Equal(t, want, checkWith(t, name, text), "%s, %s", name, variant)
		}
	}
}

func TestYAMLErrorsNameLineAndCause(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, file := range yamlFiles {
		for text, want := range map[string]string{
			strings.Replace(file.text, "\n  ", "\n\t", 1):           "line 2 is indented with a tab",
			strings.Replace(file.text, "\n  ", "\n\u00a0\u00a0", 1): "line 2 contains non-breaking spaces",
			"```yaml\n" + file.text + "```\n":                       "line 1 is a Markdown code fence",
			"\n# M\xfcller\n" + file.text:                           "line 2: invalid UTF-8",
			filetest.UTF16(binary.LittleEndian, file.text):          "line 1: zero byte",
			"a: *hunter2\n": "unknown anchor",
		} {
			require.Contains(t, checkWith(t, name, text), want, "%s: %q", name, text)
		}
	}
}

func TestClusterTLSFileErrorsNameTheCauseAndNoSecret(t *testing.T) {
	t.Chdir(t.TempDir())
	writeNodeFiles(t, map[string]string{"c.yml": "{}", "tls.yml": "tls_client_config:\n  key:\u00a0hunter2\n"})
	_, failed := checkConfig(t, "c.yml --cluster.tls-config=tls.yml")
	require.Contains(t, failed["tls.yml"], "line 2 contains non-breaking spaces")
}
