// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package restart_test

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/framework/netns"
)

func TestMain(m *testing.M) { harness.Main(m) }

// site is a cluster of three hosts that scrapes, runs the shipped alerts and sends its samples. The
// nodes find each other by one name, as with a headless service.
type site struct {
	*local.Cluster
	t            *testing.T
	dir          string
	net          *netns.Net
	alertmanager *fake.Alertmanager
}

func startSite(t *testing.T) *site {
	if err := netns.Check(); err != nil {
		t.Skip(err)
	}
	network, err := netns.Create(3)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, network.Close()) })
	s := &site{t: t, dir: t.TempDir(), net: network, alertmanager: fake.NewAlertmanager()}
	config := s.writeConfig()
	withHosts := []string{"unshare", "--mount", "sh", "-c", `mount --bind "$0" /etc/hosts && exec "$@"`, s.writeHosts()}
	o := local.ClusterOptions{Dir: s.dir}
	for _, h := range network.Hosts {
		o.Hosts = append(o.Hosts, local.Host{Addr: h.Addr, Command: slices.Concat(h.Command(), withHosts)})
	}
	s.Cluster = harness.Prepare(t, o)
	for _, n := range s.Nodes {
		n.SetFlags("--node.id="+n.Name, "--storage.tsdb.path="+n.Dir, "--config.file="+config, "--cluster.peer=nodes.test",
			"--cluster.bootstrap-expect=3", "--cluster.key-file="+filepath.Join(s.dir, "cluster.key"), "--rules.alert.resend-delay=2s")
	}
	harness.Start(t, s.Cluster)
	return s
}

func (s *site) writeConfig() string {
	root, err := framework.Root()
	require.NoError(s.t, err)
	return s.write("prometheus.yml", fmt.Sprintf(`
global: {scrape_interval: 5s, evaluation_interval: 5s}
rule_files: ['%s/deploy/prometheus/alerts.yml', '%s']
alerting: {alertmanagers: [{static_configs: [{targets: ['%s']}]}]}
remote_write: [{url: 'http://%s'}]
scrape_configs:
- {job_name: deucalion, static_configs: [{targets: ['localhost:9090']}]}
- {job_name: app, proxy_url: 'http://%s', static_configs: [{targets: [a.test, b.test, c.test, d.test, e.test, f.test]}]}
`, root, s.write("rules.yml", "groups: [{name: g, rules: [{alert: Watchdog, expr: vector(1)}]}]"),
		s.expose(s.alertmanager.Server), s.expose(fake.NewReceiver().Server), s.expose(fake.NewTargets(10).Server)))
}

// expose moves a server from loopback to an address that the hosts reach.
func (s *site) expose(loopback *httptest.Server) net.Addr {
	loopback.Close()
	l, err := net.Listen("tcp", s.net.Addr+":0")
	require.NoError(s.t, err)
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: loopback.Config.Handler}}
	server.Start()
	s.t.Cleanup(server.Close)
	return l.Addr()
}

func (s *site) writeHosts() string {
	lines := []string{"127.0.0.1 localhost\n"}
	for _, h := range s.net.Hosts {
		lines = append(lines, h.Addr+" nodes.test\n")
	}
	return s.write("hosts", strings.Join(lines, ""))
}

func (s *site) write(name, content string) (path string) {
	path = filepath.Join(s.dir, name)
	require.NoError(s.t, os.WriteFile(path, []byte(content), 0o644))
	return path
}

// readdress gives the host of a stopped node a new address. Packets to the old one vanish.
func (s *site) readdress(n *local.Server) {
	h := s.net.Hosts[slices.Index(s.Nodes, n)]
	h.Addr += "0"
	command := append(h.Command(), "sh", "-c", "ip addr flush dev eth0 && ip addr add "+h.Addr+"/24 dev eth0")
	out, err := exec.Command(command[0], command[1:]...).CombinedOutput()
	require.NoError(s.t, err, "%s", out)
	n.Addr = h.Addr + ":9090"
	s.writeHosts()
}

// watchLogs returns a function that lists the warnings and errors that were logged since this call.
func (s *site) watchLogs() func() []string {
	read := func(n *local.Server) string {
		log, err := os.ReadFile(n.Log)
		require.NoError(s.t, err)
		return string(log)
	}
	skip := map[*local.Server]int{}
	for _, n := range s.Nodes {
		skip[n] = len(read(n))
	}
	return func() (lines []string) {
		for _, n := range s.Nodes {
			for line := range strings.Lines(read(n)[skip[n]:]) {
				if strings.Contains(line, "level=WARN") || strings.Contains(line, "level=ERROR") {
					lines = append(lines, n.Name+": "+strings.TrimSpace(line))
				}
			}
		}
		return lines
	}
}
