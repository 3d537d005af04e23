// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package balancers_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// proxyOptions configures HAProxy or nginx.
type proxyOptions struct {
	nodes   []string // Three addresses with ports.
	edits   []string // Pairs of old and new text in the shipped file.
	env     []string
	wrapper []string
}

// shipped returns a file of deploy/compose with the given replacements.
func shipped(t *testing.T, name string, edits ...string) []byte {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../../deploy/compose", name))
	require.NoError(t, err)
	for i := 0; i < len(edits); i += 2 {
		require.Contains(t, string(text), edits[i])
	}
	return []byte(strings.NewReplacer(edits...).Replace(string(text)))
}

func startHAProxy(t *testing.T, o proxyOptions) *harness.Balancer {
	t.Helper()
	file := filepath.Join(t.TempDir(), "haproxy.cfg")
	require.NoError(t, os.WriteFile(file, shipped(t, "haproxy.cfg", o.edits...), 0o644))
	b := &harness.Balancer{Server: harness.PrepareHAProxy(t, file), Monitoring: harness.FreeAddress(t)}
	env := append([]string{"DEUCALION_LISTEN=" + b.Addr, "DEUCALION_MONITORING=" + b.Monitoring}, o.env...)
	for i, addr := range o.nodes {
		env = append(env, fmt.Sprintf("DEUCALION_NODE%d=%s", i+1, addr))
	}
	b.Wrap(o.wrapper...)
	require.NoError(t, b.Start(env...))
	awaitListening(t, b.Addr)
	return b
}

// nginxMain stands in for the distribution's nginx.conf. Its paths are relative to the prefix.
const nginxMain = `
daemon off;
worker_processes 2;
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    scgi_temp_path scgi;
    uwsgi_temp_path uwsgi;
    include deucalion.conf;
}
`

func startNginx(t *testing.T, o proxyOptions) *local.Server {
	t.Helper()
	dir := t.TempDir()
	s := harness.PrepareProgram(t, harness.Installed(t, "nginx"), func(string) []string {
		return []string{"-e", "stderr", "-p", dir, "-c", "nginx.conf"}
	})
	// SIGKILL would leave the workers running.
	t.Cleanup(func() { assert.NoError(t, s.Stop()) })
	edits := append([]string{"listen 9090", "listen " + s.Addr}, o.edits...)
	for i, addr := range o.nodes {
		edits = append(edits, fmt.Sprintf("node%d:9090", i+1), addr)
	}
	main := nginxMain
	if os.Geteuid() == 0 {
		main += "user root;\n" // Only root can enter dir.
	}
	require.NoError(t, os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(main), 0o644))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "deucalion.conf"), shipped(t, "nginx.conf", edits...), 0o644))
	s.Wrap(o.wrapper...)
	require.NoError(t, s.Start(o.env...))
	awaitListening(t, s.Addr)
	return s
}

func awaitListening(t *testing.T, addr string) {
	t.Helper()
	harness.Await(t, 30*time.Second, "the load balancer to listen", func(ctx context.Context) error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}
