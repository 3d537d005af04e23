// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package balancers_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// proxyOptions configures a proxy.
type proxyOptions struct {
	nodes   []string // Three addresses with ports.
	edits   []string // Pairs of old and new text in the shipped file.
	secrets *secrets // Enables TLS on both sides, unless it is nil.
	prefix  string   // The path under which the nodes serve.
	env     []string
	wrapper []string
}

// proxy is a load balancer with a shipped file.
type proxy struct {
	name  string
	file  string // Below deploy.
	start func(*testing.T, proxyOptions) *local.Server
}

var (
	haproxy = proxy{"HAProxy", "compose/haproxy.cfg", func(t *testing.T, o proxyOptions) *local.Server {
		t.Helper()
		return startHAProxy(t, o).Server
	}}
	nginx   = proxy{"nginx", "compose/nginx.conf", startNginx}
	caddy   = proxy{"Caddy", "caddy/Caddyfile", startCaddy}
	traefik = proxy{"Traefik", "traefik/deucalion.yml", startTraefik}
)

func proxies() []proxy { return append([]proxy{haproxy, nginx}, caddyAndTraefik()...) }

// caddyAndTraefik omits Traefik with -short, because the gate needs only programs that Debian has.
func caddyAndTraefik() []proxy {
	if testing.Short() {
		return []proxy{caddy}
	}
	return []proxy{caddy, traefik}
}

// editsWithNodes returns o.edits, and the edits that put o.nodes into a shipped file.
func (o proxyOptions) editsWithNodes() []string {
	edits := slices.Clone(o.edits)
	for i, addr := range o.nodes {
		edits = append(edits, fmt.Sprintf("node%d:9090", i+1), addr)
	}
	return edits
}

// shipped returns a file below deploy with the given replacements.
func shipped(t *testing.T, name string, edits ...string) []byte {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../../deploy", name))
	require.NoError(t, err)
	for i := 0; i < len(edits); i += 2 {
		require.Contains(t, string(text), edits[i])
	}
	return []byte(strings.NewReplacer(edits...).Replace(string(text)))
}

func startHAProxy(t *testing.T, o proxyOptions) *harness.Balancer {
	t.Helper()
	dir := t.TempDir()
	file := filepath.Join(dir, "haproxy.cfg")
	require.NoError(t, os.WriteFile(file, shipped(t, "compose/haproxy.cfg", o.edits...), 0o644))
	b := &harness.Balancer{Server: harness.PrepareHAProxy(t, file), Monitoring: harness.FreeAddress(t)}
	env := append([]string{"DEUCALION_LISTEN=" + b.Addr, "DEUCALION_MONITORING=" + b.Monitoring}, o.env...)
	for i, addr := range o.nodes {
		env = append(env, fmt.Sprintf("DEUCALION_NODE%d=%s", i+1, addr))
	}
	if o.secrets != nil {
		o.secrets.install(t, b.Server, dir)
		env = append(env, "DEUCALION_LISTEN_CERT="+dir+"/listen.pem", "DEUCALION_NODE_CA="+dir+"/ca.pem")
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
	edits := o.editsWithNodes()
	listen := "listen " + s.Addr
	if o.secrets != nil {
		o.secrets.install(t, s, dir)
		// The comments in the file describe these edits.
		listen += " ssl"
		edits = append(edits, "_scheme http;", "_scheme https;", "#ssl_", "ssl_", "#proxy_ssl_", "proxy_ssl_", "/etc/nginx/deucalion", dir)
	}
	edits = append(edits, "listen 9090", listen)
	main := nginxMain
	if os.Geteuid() == 0 {
		main += "user root;\n" // Only root can enter dir.
	}
	require.NoError(t, os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(main), 0o644))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "deucalion.conf"), shipped(t, "compose/nginx.conf", edits...), 0o644))
	s.Wrap(o.wrapper...)
	require.NoError(t, s.Start(o.env...))
	awaitListening(t, s.Addr)
	return s
}

func startCaddy(t *testing.T, o proxyOptions) *local.Server {
	t.Helper()
	dir := t.TempDir()
	file := filepath.Join(dir, "Caddyfile")
	s := harness.PrepareProgram(t, harness.Installed(t, "caddy"), func(string) []string {
		return []string{"run", "--config", file}
	})
	host, port, err := net.SplitHostPort(s.Addr)
	require.NoError(t, err)
	edits := append(o.editsWithNodes(), ":9090 {", fmt.Sprintf(":%s {\nbind %s", port, host), "/etc/caddy", dir)
	require.NoError(t, os.WriteFile(file, shipped(t, "caddy/Caddyfile", edits...), 0o644))
	if o.secrets != nil {
		o.secrets.install(t, s, dir)
		enableTLS(t, "/etc/caddy", dir)
	}
	s.Wrap(o.wrapper...)
	require.NoError(t, s.Start(append(o.env, "XDG_CONFIG_HOME="+dir, "XDG_DATA_HOME="+dir)...))
	awaitListening(t, s.Addr)
	return s
}

func startTraefik(t *testing.T, o proxyOptions) *local.Server {
	t.Helper()
	dir := t.TempDir()
	file := filepath.Join(dir, "traefik.yml")
	s := harness.PrepareProgram(t, harness.Installed(t, "traefik"), func(string) []string {
		return []string{"--configFile=" + file}
	})
	routes := shipped(t, "traefik/deucalion.yml", append(o.editsWithNodes(), "/etc/traefik", dir)...)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "deucalion.yml"), routes, 0o644))
	require.NoError(t, os.WriteFile(file, shipped(t, "traefik/traefik.yml", ":9090", s.Addr, "/etc/traefik", dir), 0o644))
	if o.secrets != nil {
		o.secrets.install(t, s, dir)
		enableTLS(t, "/etc/traefik", dir)
	}
	s.Wrap(o.wrapper...)
	require.NoError(t, s.Start(o.env...))
	cl := s.Client()
	defer cl.Close()
	// Traefik listens before it has loaded its routes.
	harness.Await(t, 30*time.Second, "the routes of Traefik", func(ctx context.Context) error {
		resp, err := cl.Do(ctx, http.MethodGet, o.prefix+"/-/healthy", nil, nil)
		if err == nil && resp.Status == http.StatusNotFound {
			return resp.Err()
		}
		return err
	})
	return s
}

// Caddy and Traefik have admin endpoints, and Caddy would redirect from port 80 and serve HTTP/3.
func TestOnlyOnePortIsOpen(t *testing.T) {
	secrets := initSecrets(t)
	for _, p := range caddyAndTraefik() {
		s := p.start(t, proxyOptions{nodes: new(fakeNodes).startWithTLS(t, secrets), secrets: secrets})
		out, err := exec.CommandContext(t.Context(), harness.Installed(t, "ss"), "-lntup").Output()
		require.NoError(t, err)
		var addrs []string
		for line := range strings.Lines(string(out)) {
			if strings.Contains(line, fmt.Sprintf("pid=%d,", s.PID())) {
				addrs = append(addrs, strings.Fields(line)[4])
			}
		}
		require.Equal(t, []string{s.Addr}, addrs, p.name)
	}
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
