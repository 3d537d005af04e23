// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package haproxy_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/config"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// secureCluster is three nodes with the certificates, passwords and roles of compose.secure.yaml.
// They also use their certificate, which has only DNS names, on the cluster port.
type secureCluster struct {
	*local.Cluster
	t       *testing.T
	secrets string // output of setup.sh
	roles   string // path of the roles file
}

func startSecureCluster(t *testing.T, flags ...string) *secureCluster {
	t.Helper()
	harness.Installed(t, "openssl")
	harness.Installed(t, "htpasswd")
	work := t.TempDir()
	c := &secureCluster{t: t, secrets: filepath.Join(work, "secrets"), roles: filepath.Join(work, "roles.yml")}
	out, err := exec.CommandContext(t.Context(), dir+"/secure/setup.sh", c.secrets).CombinedOutput()
	require.NoError(t, err, "%s", out)
	c.write(c.roles, c.read(dir+"/secure/config/roles.yml"))
	c.write(c.secret("node/cluster.yml"), `
tls_server_config:
  {cert_file: node.crt, key_file: node.key, client_ca_file: ca.crt, client_auth_type: RequireAndVerifyClientCert, client_allowed_sans: [deucalion]}
tls_client_config: {cert_file: node.crt, key_file: node.key, ca_file: ca.crt}
`)
	c.Cluster = harness.Prepare(t, local.ClusterOptions{Flags: append(flags,
		"--config.file="+c.secret("node/prometheus.yml"), "--scrape.discovery-reload-interval=100ms",
		"--cluster.tls-config="+c.secret("node/cluster.yml"),
		"--web.config.file="+c.secret("node/web.yml"), "--web.roles.file="+c.roles, "--web.public-health-checks",
	)})
	c.write(c.secret("node/prometheus.yml"), fmt.Sprintf(`
scrape_configs:
- job_name: deucalion
  scrape_interval: 2s
  scheme: https
  tls_config: {ca_file: ca.crt, cert_file: node.crt, key_file: node.key, server_name: deucalion}
  static_configs: [{targets: [%q, %q, %q]}]
  metric_relabel_configs: [{source_labels: [__name__], action: keep, regex: prometheus_ready}]
`, c.Nodes[0].Addr, c.Nodes[1].Addr, c.Nodes[2].Addr))
	c.start()
	return c
}

func (c *secureCluster) secret(name string) string { return filepath.Join(c.secrets, name) }

func (c *secureCluster) read(path string) string {
	text, err := os.ReadFile(path)
	require.NoError(c.t, err)
	return string(text)
}

func (c *secureCluster) write(path, text string) {
	require.NoError(c.t, os.WriteFile(path, []byte(text), 0o600))
}

// start starts all nodes, and waits for the health check that compose.secure.yaml runs.
func (c *secureCluster) start() {
	for _, n := range c.Nodes {
		require.NoError(c.t, n.Start())
	}
	for _, n := range c.Nodes {
		// Polling with the command would start many processes, and slow the nodes down.
		awaitStatus(c.t, c.client(n.Addr, "node/node", ""), http.MethodGet, "/-/ready", http.StatusOK)
		c.mustRun("node/http.yml", n.Addr, "healthcheck")
	}
}

// httpConfig returns a copy of a generated --http.config.file that also works for an IP address.
func (c *secureCluster) httpConfig(name string) string {
	path := c.secret(name + ".by-address")
	c.write(path, strings.Replace(c.read(c.secret(name)), "tls_config: {", "tls_config: {server_name: localhost, ", 1))
	return path
}

// run runs a deucalion command against addr, with a generated --http.config.file.
func (c *secureCluster) run(ctx context.Context, credentials, addr string, args ...string) error {
	args = append(args, "--url=https://"+addr, "--http.config.file="+c.httpConfig(credentials))
	if out, err := exec.CommandContext(ctx, os.Getenv("DEUCALION_BIN"), args...).CombinedOutput(); err != nil {
		c.t.Logf("deucalion %s failed: %s", args[0], out)
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

// mustRun repeats a command until it succeeds, because the cluster may be electing a leader.
func (c *secureCluster) mustRun(credentials, addr string, args ...string) {
	c.t.Helper()
	harness.Await(c.t, time.Minute, args[0], func(ctx context.Context) error { return c.run(ctx, credentials, addr, args...) })
}

// tlsConfig returns a client configuration with the named certificate, or with none for "".
func (c *secureCluster) tlsConfig(certificate string) *tls.Config {
	cfg := &config.TLSConfig{CAFile: c.secret("ca.crt"), ServerName: "localhost"}
	if certificate != "" {
		cfg.CertFile, cfg.KeyFile = c.secret(certificate+".crt"), c.secret(certificate+".key")
	}
	out, err := config.NewTLSConfig(cfg)
	require.NoError(c.t, err)
	return out
}

// header returns the Authorization header of a user, or no header for "".
func (c *secureCluster) header(user string) http.Header {
	r := http.Request{Header: http.Header{}}
	if user != "" {
		r.SetBasicAuth(user, c.read(c.secret("clients/"+user+".password")))
	}
	return r.Header
}

func (c *secureCluster) client(addr, certificate, user string) *client.Client {
	cl := client.New("https://" + addr)
	cl.HTTP.Transport.(*http.Transport).TLSClientConfig = c.tlsConfig(certificate)
	cl.HTTP.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	cl.Header = c.header(user)
	c.t.Cleanup(cl.Close)
	return cl
}

func (c *secureCluster) leader() (leader *local.Server) {
	cl := c.client(c.Nodes[0].Addr, "clients/operator", "")
	harness.Await(c.t, time.Minute, "a leader", func(ctx context.Context) error {
		var status struct{ Leader string }
		err := cl.Data(ctx, "/api/v1/cluster", nil, &status)
		if leader = c.Node(status.Leader); leader == nil {
			return errors.Join(err, errors.New("no leader"))
		}
		return nil
	})
	return leader
}

func awaitStatus(t *testing.T, cl *client.Client, method, path string, want int) {
	t.Helper()
	harness.Await(t, time.Minute, fmt.Sprintf("status %d of %s", want, path), func(ctx context.Context) error {
		resp, err := cl.Do(ctx, method, path, nil, nil)
		if err == nil && resp.Status != want {
			err = fmt.Errorf("status %d: %s", resp.Status, resp.Body)
		}
		return err
	})
}

func awaitValue(t *testing.T, cl *client.Client, expr, want string) {
	t.Helper()
	harness.Await(t, time.Minute, expr+" to be "+want, func(ctx context.Context) error {
		got, err := cl.Query(ctx, expr, time.Now().UnixMilli())
		if err == nil && (len(got.Series) != 1 || got.Series[0].Points[0].Value != want) {
			err = fmt.Errorf("result is %q", got)
		}
		return err
	})
}

// TestLockedDown runs a cluster with mutual TLS, passwords and roles behind the shipped load
// balancer, through a failover and the loss of all data.
func TestLockedDown(t *testing.T) {
	c := startSecureCluster(t)
	b := harness.LaunchBalancer(t, dir+"/haproxy.cfg", c.Nodes,
		"DEUCALION_LISTEN_CERT="+c.secret("haproxy/haproxy.pem"), "DEUCALION_NODE_CA="+c.secret("haproxy/ca.crt"),
		"DEUCALION_NODE_NAME=deucalion", "DEUCALION_NODE_CLIENT_CERT="+c.secret("haproxy/haproxy.pem"))
	anonymous, grafana, sender := c.client(b.Addr, "", ""), c.client(b.Addr, "", "grafana"), c.client(b.Addr, "", "sender")
	send := func(id string) {
		series := []prompb.TimeSeries{{
			Labels: client.Labels("__name__", "sent", "id", id), Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}},
		}}
		harness.Await(t, time.Minute, "a write", func(ctx context.Context) error { return sender.Write(ctx, series) })
	}

	t.Log("Scraping, remote write and queries")
	awaitStatus(t, anonymous, http.MethodGet, "/-/ready", http.StatusOK)
	send("before")
	awaitValue(t, grafana, "sum(up)", "3")
	awaitValue(t, grafana, "sum(sent)", "1")

	t.Log("Denied requests")
	const deleteAll = "/api/v1/admin/tsdb/delete_series?match[]=sent"
	awaitStatus(t, anonymous, http.MethodGet, "/api/v1/labels", http.StatusUnauthorized)
	awaitStatus(t, sender, http.MethodGet, "/api/v1/labels", http.StatusForbidden)
	awaitStatus(t, grafana, http.MethodPost, deleteAll, http.StatusForbidden)
	_, err := c.client(c.Nodes[0].Addr, "", "admin").Get(t.Context(), "/api/v1/labels", nil)
	require.Error(t, err, "a node must require a client certificate")

	t.Log("New roles apply without a restart, and the load balancer does not lend its own")
	c.write(c.roles, strings.Replace(c.read(c.roles), "certificates:\n", "certificates:\n  haproxy: [admin]\n", 1))
	for _, n := range c.Nodes {
		awaitStatus(t, c.client(n.Addr, "haproxy/haproxy", ""), http.MethodGet, "/api/v1/labels", http.StatusOK)
	}
	awaitStatus(t, anonymous, http.MethodPost, deleteAll, http.StatusUnauthorized)
	awaitStatus(t, grafana, http.MethodPost, deleteAll, http.StatusForbidden)

	t.Log("Failover")
	require.NoError(t, c.leader().Kill())
	send("after")
	awaitValue(t, grafana, "sum(sent)", "2")
	awaitValue(t, grafana, "count(up == 0)", "1")

	t.Log("Backup, and restore into a new cluster")
	backups := t.TempDir()
	c.mustRun("clients/backup.yml", b.Addr, "backup", "--to="+backups)
	var logs string
	for _, n := range c.Nodes {
		require.NoError(t, n.Kill())
		require.NoError(t, os.RemoveAll(n.Dir))
		logs += c.read(n.Log)
	}
	require.Regexp(t, `msg="Admin call denied".* caller="user grafana" .*delete_series.* forwarded_for=127.0.0.1`, logs)
	require.Regexp(t, `msg="Admin call received".* caller="user backup" .*/export`, logs)
	c.start()
	awaitValue(t, grafana, "absent(sent)", "1")
	harness.Await(t, time.Minute, "a restore with the role backup to be denied", func(ctx context.Context) error {
		err := c.run(ctx, "clients/backup.yml", b.Addr, "restore", "--from="+backups)
		require.Error(t, err)
		if strings.Contains(err.Error(), "user backup does not have the role") {
			return nil
		}
		return err
	})
	c.mustRun("clients/admin.yml", b.Addr, "restore", "--from="+backups)
	awaitValue(t, grafana, "sum(sent)", "2")
}
