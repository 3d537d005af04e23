// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

// The nodes differ on purpose in an external label, credentials, discovery and a job for their own
// machine. The command must ignore that, and must notice a reload as soon as it has returned.
func TestPeersWaitsForAgreement(t *testing.T) {
	if testing.Short() {
		t.Skip("starts three processes")
	}
	dir := t.TempDir()
	write := func(i int, path, retention string) string {
		file := filepath.Join(dir, fmt.Sprint(i, ".yml"))
		require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, `
global: {external_labels: {cluster: c, replica: n%[1]d}}
storage: {tsdb: {retention: {time: %[3]s}}}
scrape_configs:
- {job_name: api, metrics_path: %[2]s, basic_auth: {username: n%[1]d, password: p}, file_sd_configs: [{files: [n%[1]d.json]}]}
- {job_name: machine, static_configs: [{targets: ['127.0.0.1:%[4]d']}]}
- {job_name: only%[1]d}
`, i, path, retention, freePort(t)), 0o600))
		return file
	}
	var peerFlags, addresses, bases []string
	for range 3 {
		addresses = append(addresses, fmt.Sprintf("127.0.0.1:%d", freePort(t)))
		peerFlags = append(peerFlags, "--cluster.peer="+addresses[len(addresses)-1])
	}
	var nodes []*process
	for i, address := range addresses {
		nodes = append(nodes, launch(t, t.TempDir(), append([]string{
			"--cluster.bootstrap-expect=3", keyFlag(t), fmt.Sprint("--node.id=n", i), "--cluster.listen-address=" + address,
			"--web.enable-lifecycle", "--config.file=" + write(i, "/v1", "15d"),
		}, peerFlags...)...))
	}
	for _, n := range nodes {
		bases = append(bases, n.ready(t))
	}
	reload := func(i int, path, retention string, status int) {
		write(i, path, retention)
		res, err := http.Post(bases[i]+"/-/reload", "", nil)
		require.NoError(t, err)
		require.NoError(t, res.Body.Close())
		require.Equal(t, status, res.StatusCode)
	}
	wait := func(timeout string) (stdout, stderr string, code int) {
		return runCLI(t, "peers", "--url="+bases[0], "--wait-for-agreement", "--timeout="+timeout)
	}
	requireAgreement := func() {
		t.Helper()
		stdout, stderr, code := wait("1m")
		require.Zero(t, code, stderr)
		require.Regexp(t, `configuration in effect: [0-9a-f]{16}, all nodes agree`, stdout)
	}
	// requireDisagreement requires that every check fails, until one fails with the given text.
	requireDisagreement := func(text string) {
		t.Helper()
		for deadline := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
			stdout, stderr, code := wait("0")
			require.Equal(t, cli.ExitFailed, code, stdout)
			if strings.HasSuffix(stderr, ": "+text+"\n") {
				return
			}
			require.True(t, time.Now().Before(deadline), "want %q, got %q", text, stderr)
		}
	}

	requireAgreement()
	reload(1, "/v2", "15d", http.StatusOK)
	requireDisagreement("node n1 differs in scrape_configs (api)")
	reload(2, "/v2", "15d", http.StatusOK)
	requireDisagreement("node n0 differs in scrape_configs (api)")
	reload(0, "/v2", "15d", http.StatusOK)
	requireAgreement()

	reload(2, "/v2", "30d", http.StatusOK)
	requireDisagreement("node n2 differs in storage.tsdb.retention.time")
	reload(2, "/v2", "nonsense", http.StatusInternalServerError)
	requireDisagreement(fmt.Sprintf("node n2 failed its last reload and keeps its previous configuration: "+
		`couldn't load configuration (--config.file=%[1]q): parsing YAML file %[1]s: not a valid duration string: "nonsense"`,
		filepath.Join(dir, "2.yml")))
	reload(2, "/v2", "15d", http.StatusOK)
	requireAgreement()

	require.NoError(t, nodes[1].cmd.Process.Kill())
	require.Eventually(t, func() bool {
		_, stderr, _ := wait("0")
		return strings.Contains(stderr, "node n1 is unreachable")
	}, time.Minute, 50*time.Millisecond)
}
