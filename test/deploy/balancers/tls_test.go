// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package balancers_test

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/common/config"
	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"github.com/deucaliondb/deucalion/test/framework/local"
)

// balancerHost is the host of every load balancer. Clients send no server name for an IP address,
// so the load balancer must pick its certificate without one.
const balancerHost = "127.0.0.1"

// secrets is a directory that "deucalion init" has written for the nodes n1.test to n3.test.
type secrets struct {
	dir string
	tls *tls.Config // For clients.
}

func initSecrets(t *testing.T) *secrets {
	t.Helper()
	s := &secrets{dir: filepath.Join(t.TempDir(), "cluster")}
	args := []string{"init", s.dir, "n1.test", "n2.test", "n3.test", "--balancer=" + balancerHost, "--balancer-program=none"}
	// Fake nodes and the TCP balancer listen on balancerHost too.
	for _, name := range append([]string{balancerHost}, roundRobinNames...) {
		args = append(args, "--dns-name="+name)
	}
	out, err := exec.CommandContext(t.Context(), os.Getenv("DEUCALION_BIN"), args...).CombinedOutput()
	require.NoError(t, err, "%s", out)
	s.lowerHashCost(t)
	s.tls, err = config.NewTLSConfig(&config.TLSConfig{CAFile: s.path("operator/ca.pem")})
	require.NoError(t, err)
	return s
}

// lowerHashCost replaces the nodes' password hashes. A restarted node verifies each password once, as
// Prometheus does. At the default cost, that takes about half of the bound for a rolling restart on a
// machine that also runs all load balancers and clients.
func (s *secrets) lowerHashCost(t *testing.T) {
	t.Helper()
	files, err := filepath.Glob(s.path("n?.test", "web.yml"))
	require.NoError(t, err)
	entry := regexp.MustCompile(`\w+: \$2.*`)
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		replaced := entry.ReplaceAllStringFunc(string(text), func(line string) string {
			user, _, _ := strings.Cut(line, ":")
			hash, err := bcrypt.GenerateFromPassword([]byte(s.password(t, user)), bcrypt.MinCost)
			require.NoError(t, err)
			return user + ": " + string(hash)
		})
		require.NoError(t, os.WriteFile(file, []byte(replaced), 0o600))
	}
}

func (s *secrets) password(t *testing.T, user string) string {
	t.Helper()
	password, err := os.ReadFile(s.path("operator", user+".password"))
	require.NoError(t, err)
	return strings.TrimSpace(string(password))
}

func (s *secrets) path(names ...string) string { return filepath.Join(s.dir, filepath.Join(names...)) }

// login returns the Authorization header of a user.
func (s *secrets) login(t *testing.T, user string) http.Header {
	t.Helper()
	r := http.Request{Header: http.Header{}}
	r.SetBasicAuth(user, s.password(t, user))
	return r.Header
}

// secureNodes gives the nodes their certificates, passwords and roles. Their clients are admins.
func (s *secrets) secureNodes(t *testing.T, c *local.Cluster) {
	t.Helper()
	for _, n := range c.Nodes {
		host := n.Name + ".test"
		n.AddFlags("--web.config.file="+s.path(host, "web.yml"), "--web.roles.file="+s.path(host, "roles.yml"),
			"--web.public-health-checks")
		n.TLS = s.tls.Clone()
		n.TLS.ServerName = host
		n.Header = s.login(t, "admin")
	}
}

// startFakeNode returns the address of a server that offers HTTP/2 with its TLS, as a node does.
func (s *secrets) startFakeNode(t *testing.T, handler http.Handler) string {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(s.path("n1.test/node.pem"), s.path("n1.test/node-key.pem"))
	require.NoError(t, err)
	node := httptest.NewUnstartedServer(handler)
	node.TLS = &tls.Config{Certificates: []tls.Certificate{pair}, NextProtos: []string{"h2", "http/1.1"}}
	node.StartTLS()
	t.Cleanup(node.Close)
	return node.Listener.Addr().String()
}

// install copies the load balancer's certificates into dir, and makes the clients of proxy admins.
func (s *secrets) install(t *testing.T, proxy *local.Server, dir string) {
	t.Helper()
	for _, name := range []string{"operator/ca.pem", balancerHost + "/node.pem", balancerHost + "/node-key.pem", balancerHost + "/haproxy/listen.pem"} {
		require.NoError(t, os.Link(s.path(name), filepath.Join(dir, filepath.Base(name))))
	}
	proxy.TLS = s.tls
	proxy.Header = s.login(t, "admin")
}

// remoteWrite returns an entry of a sender's remote_write section.
func (s *secrets) remoteWrite(addr string) string {
	return fmt.Sprintf("{url: 'https://%s/api/v1/write', tls_config: {ca_file: %q}, basic_auth: {username: writer, password_file: %q}}",
		addr, s.path("operator/ca.pem"), s.path("operator/writer.password"))
}

// enableTLS edits the files in dir with the guide's command for the directory installed.
func enableTLS(t *testing.T, installed, dir string) {
	t.Helper()
	guide, err := os.ReadFile("../../../docs/how-to/load-balancers.md")
	require.NoError(t, err)
	command := regexp.MustCompile(`(?m)^ *sudo (sed .*') (` + installed + `/.*)$`).FindStringSubmatch(string(guide))
	require.NotNil(t, command, "the guide has no command for %s", installed)
	files := strings.ReplaceAll(command[2], installed, `"$0"`)
	out, err := exec.CommandContext(t.Context(), "sh", "-c", command[1]+" "+files, dir).CombinedOutput()
	require.NoError(t, err, "%s", out)
}
