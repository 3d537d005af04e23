// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cmd/deucalion/internal/cli"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/config/rollout"
)

func TestAwaitAgreement(t *testing.T) {
	agreed := &api.ClusterStatus{Configuration: &rollout.Status{Agreed: true}}
	straggler := &api.ClusterStatus{Configuration: &rollout.Status{Nodes: []rollout.Node{
		{ID: "n1", State: rollout.Agrees},
		{ID: "n2", State: rollout.Differs, Detail: "differs in rule_files"},
		{ID: "n3", State: rollout.Unreachable, Detail: "is unreachable"},
	}}}
	joining := &api.ClusterStatus{Configuration: agreed.Configuration, Nodes: []peers.Status{{ID: "n1", Voter: true}, {ID: "n4"}}}
	replaced := &api.ClusterStatus{Configuration: agreed.Configuration, Nodes: []peers.Status{{ID: "n3", Voter: true}}}
	replaced.Nodes[0].Recovering = "the data directory was empty"
	outdated := &api.ClusterStatus{Configuration: agreed.Configuration, FilesWarnings: []string{"a restart is pending on n2"}}
	for name, tc := range map[string]struct {
		status  *api.ClusterStatus // The response during the first 30 seconds. Then the nodes agree.
		err     error
		timeout time.Duration
		want    string // A part of the error, or "" for success.
		took    time.Duration
	}{
		"straggler follows": {straggler, nil, time.Minute, "", 30 * time.Second},
		"straggler stays":   {straggler, nil, 10 * time.Second, "no agreement after 10s: node n2 differs in rule_files; node n3 is unreachable", 10 * time.Second},
		"node is promoted":  {joining, nil, time.Minute, "", 30 * time.Second},
		"node catches up":   {joining, nil, time.Second, "after 1s: node n4 is not a voter yet; a new", time.Second},
		"node is replaced":  {replaced, nil, 0, "node n3 cannot vote yet", 0},
		"files differ":      {outdated, nil, 0, "a restart is pending on n2", 0},
		"single check":      {straggler, nil, 0, "node n2 differs", 0},
		"node restarts":     {nil, errors.New("connection refused"), time.Minute, "", 30 * time.Second},
		"node starts":       {nil, &client.StatusError{Code: http.StatusServiceUnavailable}, time.Minute, "", 30 * time.Second},
		"node stays down":   {nil, errors.New("connection refused"), time.Second, "connection refused", time.Second},
		"wrong password":    {nil, fmt.Errorf("denied: %w", &client.StatusError{Code: http.StatusUnauthorized}), time.Minute, "denied", 0},
		"older release":     {&api.ClusterStatus{}, nil, time.Second, "set --url to an upgraded node", time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				_, err := awaitAgreement(t.Context(), tc.timeout, func(context.Context) (*api.ClusterStatus, error) {
					if time.Since(start) < 30*time.Second {
						return tc.status, tc.err
					}
					return agreed, nil
				})
				if tc.want == "" {
					require.NoError(t, err)
				} else {
					require.ErrorContains(t, err, tc.want)
				}
				require.Equal(t, tc.took, time.Since(start))
			})
		})
	}
}

func TestPeersReportsMixedVersions(t *testing.T) {
	differs := func(section string) rollout.Node {
		return rollout.Node{State: rollout.Differs, Differences: []rollout.Difference{{Name: section}}}
	}
	for third, mixed := range map[rollout.State]bool{rollout.Unreachable: true, rollout.Agrees: false, rollout.Pending: false} {
		var out strings.Builder
		nodes := []rollout.Node{differs("rule_files"), differs("scrape_configs"), {State: third}}
		printConfiguration(&out, &rollout.Status{InEffect: "abc", Nodes: nodes}, false)
		require.Equal(t, mixed, strings.Contains(out.String(), "may mix versions"), out.String())
	}
}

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
			"--cluster.bootstrap-expect=3", fmt.Sprint("--node.id=n", i), "--cluster.listen-address=" + address,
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
	requireDisagreement("node n2 failed its last reload and keeps its previous configuration")
	reload(2, "/v2", "15d", http.StatusOK)
	requireAgreement()

	require.NoError(t, nodes[1].cmd.Process.Kill())
	require.Eventually(t, func() bool {
		_, stderr, _ := wait("0")
		return strings.Contains(stderr, "node n1 is unreachable")
	}, time.Minute, 50*time.Millisecond)
}
