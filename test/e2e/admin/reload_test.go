// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package admin_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestFailedReloadChangesNothing breaks one section at a time, in a reload that also brings a new
// job and a shorter retention policy.
func TestFailedReloadChangesNothing(t *testing.T) {
	t.Parallel()
	c := newPolicyCluster(t, 1, noRules)
	n := c.Nodes[0]
	cl := n.Client()
	defer cl.Close()
	stored := filepath.Join(t.TempDir(), "web.yml")
	require.NoError(t, os.WriteFile(stored, []byte("groups: [{name: web, rules: [{record: http.requests, expr: vector(1)}]}]"), 0o644))
	c.run(n, "rules", "sync", filepath.Dir(stored))
	inEffect := func() (out []string) {
		for _, path := range []string{"/api/v1/status/config", "/api/v1/scrape_pools"} {
			resp, err := cl.Do(t.Context(), "GET", path, nil, nil)
			require.NoError(t, err)
			require.NoError(t, resp.Err())
			out = append(out, string(resp.Body))
		}
		return out
	}
	before := inEffect()

	const noCA, url = "tls_config: {ca_file: missing.pem}", "url: 'https://127.0.0.1:1'"
	for _, broken := range []struct{ job, section, want string }{
		{job: ", " + noCA, want: `scrape: job "new"`},
		{job: ", scrape_failure_log_file: missing/log", want: `scrape: job "new"`},
		{section: "alerting: {alertmanagers: [{" + noCA + "}]}", want: "rules: notifier"},
		{section: "remote_write: [{" + url + ", " + noCA + "}]", want: "remote_storage"},
		{section: "remote_read: [{" + url + ", " + noCA + "}]", want: "remote_read"},
		{section: "tracing: {endpoint: '127.0.0.1:1', " + noCA + "}", want: "tracing"},
		{section: "global: {query_log_file: missing/log}", want: "query_engine"},
		{section: "global: {metric_name_validation_scheme: legacy}", want: `stored rule group "web"`},
	} {
		config := "scrape_configs: [{job_name: new" + broken.job + "}]\n" + broken.section
		require.NoError(t, os.WriteFile(c.config, []byte(config), 0o644))
		require.ErrorContains(t, c.load(n, debugFor2d), broken.want)
		require.Equal(t, before, inEffect(), config)
		require.NotContains(t, c.run(n, "retention", "show"), "debug", config)
	}

	// The last file stops the stored group, but does not prevent a start or further reloads.
	require.NoError(t, n.Stop())
	require.NoError(t, n.Start())
	require.NoError(t, n.WaitReady(t.Context()))
	require.NoError(t, c.load(n, debugFor2d))
	require.Contains(t, c.run(n, "retention", "show"), "debug")
}
