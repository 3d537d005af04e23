// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDiff(t *testing.T) {
	const main = "rule_files: [rules/*]\nglobal:\n  scrape_interval: %s\n"
	from := texts{MainFile: fmt.Sprintf(main, "15s"), "rules/old": "groups: []", "rules/same": "groups: []"}
	to := texts{MainFile: fmt.Sprintf(main, "5s"), "rules/new": "groups: []", "rules/same": "groups: []"}
	require.Equal(t, []FileDiff{
		{Name: MainFile, Change: "changed", Lines: "@@\n rule_files:\n   - rules/*\n global:\n-  scrape_interval: 15s\n+  scrape_interval: 5s\n"},
		{Name: "rules/new", Change: "added", Lines: "@@\n+groups: []\n"},
		{Name: "rules/old", Change: "removed", Lines: "@@\n-groups: []\n"},
	}, Diff(from.bundle(), to.bundle()))
	require.Empty(t, Diff(to.bundle(), to.bundle()))
}

func TestDiffReportsSecretsWithoutShowingThem(t *testing.T) {
	job := func(settings string) texts {
		return texts{MainFile: "scrape_configs:\n- job_name: a\n  " + settings}
	}
	for _, files := range []texts{
		job("basic_auth: {username: u, password: SECRET}"),
		job("basic_auth:\n    password: |\n      line\n      SECRET\n"),
		job("basic_auth: {username: &p SECRET, password: *p}"),
		job("basic_auth: {<<: {password: SECRET}}"),
		job("basic_auth:\n    username: u\n    password: !SECRET\n"),
		job("basic_auth:\n    username: u\n    password: &SECRET\n"),
		job("basic_auth:\n    username: u\n      password:SECRET\n"),
		{MainFile: "remote_write: [{url: 'http://x', headers: {X-Api-Key:SECRET}}]"},
		job("bearer_token: SECRET"),
		job("authorization: {credentials: SECRET}"),
		job("tls_config: {cert: c, key: SECRET}"),
		job("oauth2: {client_id: a, client_secret: SECRET, token_url: 'http://x'}"),
		job("oauth2: {client_id: a, token_url: 'http://x', endpoint_params: {custom: SECRET}}"),
		job("http_headers: {X-A: {secrets: [SECRET]}}"),
		job("http_headers: {X-A: {values: [SECRET]}}"),
		job("proxy_url: 'http://u:SECRET@proxy'"),
		job("proxy_url: 'http://proxy'\n  proxy_connect_header: {X-A: [SECRET]}"),
		job("params: {api_key: [SECRET]}"),
		job("static_configs: [{labels: {__param_token: SECRET}}]"),
		{MainFile: "remote_write: [{url: 'http://x?token=SECRET'}]"},
		{MainFile: "remote_write: [{url: 'http://x', headers: {X-Tenant: SECRET}}]"},
		{MainFile: "remote_write: [{url: 'http://x', sigv4: {access_key: a, secret_key: SECRET}}]"},
		{MainFile: "scrape_config_files: [a.yml]", "a.yml": "scrape_configs: [{job_name: a, bearer_token: SECRET}]"},
		{MainFile: job("file_sd_configs: [{files: [t.json]}]")[MainFile], "t.json": `[{"labels": {"__param_token": "SECRET"}}]`},
		{MainFile: job("bearer_token_file: token")[MainFile], "token": "a: SECRET"},
		{MainFile: "rule_files: [password]", "password": "SECRET"},
		{MainFile: "# password: SECRET\nglobal: {} # SECRET"},
	} {
		with := func(secret string) Bundle {
			b := Bundle{}
			for name, text := range files {
				b[name] = []byte(strings.ReplaceAll(text, "SECRET", secret))
			}
			require.NoError(t, b.Validate(), files)
			return b
		}
		before, after := with("hunter2"), with("hunter3")
		diffs := Diff(before, after)
		require.Len(t, diffs, 1, files)
		if diffs[0].Note == "" {
			require.Regexp(t, `\n-.*<secret \d>(?s:.*)\n\+.*<secret \d>`, diffs[0].Lines)
		}
		require.NotContains(t, fmt.Sprint(diffs, Diff(nil, after), Diff(before, nil)), "hunter", files)
	}
}

func TestDiffShowsOnlyTheSecretsThatChanged(t *testing.T) {
	const main = "scrape_configs: [{job_name: a, bearer_token: %s}, {job_name: b, bearer_token: same}, {job_name: %s}]"
	diffs := Diff(texts{MainFile: fmt.Sprintf(main, "old", "c")}.bundle(), texts{MainFile: fmt.Sprintf(main, "new", "d")}.bundle())
	require.Equal(t, `@@
 scrape_configs:
   - job_name: a
-    bearer_token: <secret 1>
+    bearer_token: <secret 3>
   - job_name: b
     bearer_token: <secret 2>
-  - job_name: c
+  - job_name: d
`, diffs[0].Lines)
}

func TestDiffOfLargeFiles(t *testing.T) {
	with := func(text string) Bundle { return texts{MainFile: "rule_files: [a]", "a": text}.bundle() }
	long := strings.Repeat("- a\n", maxDiffLines)
	require.Contains(t, Diff(with(long+long), with(long+"- b\n"+long))[0].Lines, "\n+- b\n")
	require.Equal(t, "the change is too large to show", Diff(with(long), with("- b\n"+long+"- b\n"))[0].Note)
}
