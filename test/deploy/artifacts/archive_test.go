// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && linux

package artifacts_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/testkit/freeport"
)

const (
	root = "../../.."
	// timeout limits every wait. It is far above the usual times, because the machine may be busy.
	timeout = 2 * time.Minute
)

// artifacts returns the directory of the artifacts, and their version.
func artifacts(t *testing.T) (dist, version string) {
	t.Helper()
	dist = os.Getenv("DEUCALION_DIST")
	if dist == "" {
		t.Skip("needs the release artifacts; run make test-deploy RUN=artifacts")
	}
	text, err := os.ReadFile(filepath.Join(root, "VERSION"))
	require.NoError(t, err)
	return dist, strings.TrimSpace(string(text))
}

// try runs a command in dir, and returns its standard output and standard error.
func try(t *testing.T, dir string, command ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 2*timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Dir, cmd.WaitDelay = dir, time.Second
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func run(t *testing.T, dir string, command ...string) string {
	t.Helper()
	out, err := try(t, dir, command...)
	require.NoError(t, err, "%s\n%s", command, out)
	return out
}

// takePorts reserves free ports until the end of the test.
func takePorts(t *testing.T, n int) []string {
	t.Helper()
	var ports freeport.Ports
	t.Cleanup(ports.Release)
	var taken []string
	for range n {
		port, err := ports.Take()
		require.NoError(t, err)
		taken = append(taken, fmt.Sprint(port))
	}
	return taken
}

// requireCluster checks that the nodes on the given ports have the version and the web UI, and that
// each of them returns a sample that was written to the first.
func requireCluster(t *testing.T, version string, ports []string) {
	t.Helper()
	var nodes []*client.Client
	for _, port := range ports {
		node := client.New("http://127.0.0.1:" + port)
		t.Cleanup(node.Close)
		nodes = append(nodes, node)
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			ready, err := node.Get(t.Context(), "/-/ready", nil)
			require.NoError(c, err)
			require.Equal(c, http.StatusOK, ready.Status)
		}, timeout, 100*time.Millisecond)
	}
	require.NoError(t, nodes[0].Write(t.Context(), []prompb.TimeSeries{{
		Labels:  client.Labels("__name__", "released"),
		Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 42}},
	}}))
	for _, node := range nodes {
		require.NoError(t, node.At("linearizable").Expect(t.Context(), "released", 42))
		metrics, err := node.Get(t.Context(), "/metrics", nil)
		require.NoError(t, err)
		require.Regexp(t, `deucalion_build_info\{.*\bversion="`+version+`"`, string(metrics.Body))
		page, err := node.Get(t.Context(), "/query", nil)
		require.NoError(t, err)
		require.Contains(t, string(page.Body), `<script type="module"`, "the binary lacks the web UI")
	}
}

// TestArchive verifies the checksums, unpacks the archive, and starts its cluster.sh.
func TestArchive(t *testing.T) {
	dist, version := artifacts(t)
	name := fmt.Sprintf("deucalion-%s.linux-%s", version, runtime.GOARCH)
	require.Contains(t, run(t, dist, "sha256sum", "--check", "sha256sums.txt"), name+".tar.gz")
	outside := t.TempDir()
	run(t, outside, "tar", "-xf", filepath.Join(dist, name+".tar.gz"))

	ports := takePorts(t, 6)
	script := exec.CommandContext(t.Context(), "./cluster.sh")
	script.Dir = filepath.Join(outside, name)
	script.Env = []string{"PATH=/usr/bin:/bin", "DEUCALION_PORTS=" + strings.Join(ports, " ")}
	script.Stdout, script.Stderr = t.Output(), t.Output()
	// On SIGTERM, the script stops its nodes.
	script.Cancel = func() error { return script.Process.Signal(syscall.SIGTERM) }
	script.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	script.WaitDelay = timeout
	require.NoError(t, script.Start())
	t.Cleanup(func() { _ = script.Wait() })

	requireCluster(t, version, ports[:3])
}
