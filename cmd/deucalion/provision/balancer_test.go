// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"crypto/tls"
	"crypto/x509"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// balancerSites calls check for clusters of several shapes. nginx resolves names when it checks its
// configuration, so the nodes have addresses.
func balancerSites(t *testing.T, check func(s *site, r *Result)) {
	for name, o := range map[string]Options{
		"one node":  {Add: []string{"localhost"}, Balancer: new("metrics")},
		"on a node": {Add: []string{"127.0.0.1", "127.0.0.2", "127.0.0.3"}, Balancer: new("127.0.0.2")},
		"five":      {Add: []string{"127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4", "::1"}, Balancer: new("metrics")},
	} {
		t.Run(name, func(t *testing.T) {
			s := emptySite(t)
			check(s, s.update(o))
			check(s, s.update(Options{Add: []string{"127.0.0.9"}}))
			check(s, s.update(Options{Remove: o.Add[:1]}))
		})
	}
}

func TestBalancersListAllNodes(t *testing.T) {
	balancerSites(t, func(s *site, r *Result) {
		haproxy := strings.Join(s.args(r.Balancer+"/haproxy/haproxy.cfg"), "\n")
		nginx := strings.Join(s.args(r.Balancer+"/nginx/conf.d/deucalion.conf"), "\n")
		require.Equal(s, 5*len(r.Nodes), strings.Count(haproxy, "\nserver ")-strings.Count(haproxy, "\nserver self "))
		require.Equal(s, 2*len(r.Nodes), strings.Count(nginx, " fail_timeout="))
		for _, node := range r.Nodes {
			require.Equal(s, 5, strings.Count(haproxy, " "+httpAddress(node)))
			require.Equal(s, 2, strings.Count(nginx, " "+httpAddress(node)))
			require.Contains(s, s.args(node+"/deucalion.args"), "--web.external-url="+r.URL)
		}
		port := r.URL[strings.LastIndex(r.URL, ":")+1:]
		require.Equal(s, r.Balancer == "metrics", port == "9090")
		require.Contains(s, haproxy, "DEUCALION_LISTEN :"+port)
		require.Contains(s, nginx, "listen "+port+" ssl;")
		require.Contains(s, nginx, "\nproxy_ssl_verify on;")
	})
}

func lookPath(t *testing.T, program string) string {
	for _, name := range []string{program, "/usr/sbin/" + program} {
		if found, err := exec.LookPath(name); err == nil {
			return found
		}
	}
	t.Skipf("%s is not installed", program)
	return ""
}

func (s *site) run(program string, args ...string) {
	out, err := exec.CommandContext(s.Context(), program, args...).CombinedOutput()
	require.NoError(s, err, string(out))
}

// This is the part of HAProxy's own check that the generator can break, for machines without
// HAProxy.
func TestHAProxyConfigRefersToWhatExists(t *testing.T) {
	balancerSites(t, func(s *site, r *Result) {
		dir := r.Balancer + "/haproxy"
		config := parseHAProxyNames(s.args(dir + "/haproxy.cfg"))
		require.NotEmpty(s, config.references)
		require.Subset(s, config.definitions, config.references)
		require.Len(s, slices.Compact(slices.Sorted(slices.Values(config.definitions))), len(config.definitions), "names are unique")

		file := func(variable string) []byte {
			return []byte(s.read(strings.Replace(config.variables[variable], "/etc/haproxy", dir, 1)))
		}
		_, err := tls.X509KeyPair(file("DEUCALION_LISTEN_CERT"), file("DEUCALION_LISTEN_CERT"))
		require.NoError(s, err)
		require.True(s, x509.NewCertPool().AppendCertsFromPEM(file("DEUCALION_NODE_CA")))
	})
}

// haproxyNames holds the names in a configuration: of backends, of servers as BACKEND/SERVER, and
// of variables as $NAME.
type haproxyNames struct {
	definitions []string
	references  []string          // Without those in conditional blocks.
	variables   map[string]string // The values.
}

func parseHAProxyNames(lines []string) haproxyNames {
	names := haproxyNames{variables: map[string]string{}}
	variable := regexp.MustCompile(`\$\{(\w+)\}`)
	backend, depth := "", 0
	for _, line := range lines {
		words := strings.Fields(line)
		switch words[0] {
		case ".if":
			depth++
		case ".endif":
			depth--
		case "presetenv":
			names.definitions = append(names.definitions, "$"+words[1])
			names.variables[words[1]] = words[2]
		case "backend":
			backend = words[1]
			names.definitions = append(names.definitions, backend)
		case "server":
			names.definitions = append(names.definitions, backend+"/"+words[1])
		}
		if depth > 0 {
			continue
		}
		for i, word := range words {
			if word == "use_backend" || word == "default_backend" || word == "track" {
				names.references = append(names.references, words[i+1])
			}
		}
		for _, match := range variable.FindAllStringSubmatch(line, -1) {
			if match[1] != "DEUCALION_PREFIX" { // It may be empty.
				names.references = append(names.references, "$"+match[1])
			}
		}
	}
	return names
}

// Without HAProxy, "make test" lists this test as skipped. The gate installs HAProxy, and fails on
// the skip.
func TestHAProxyAcceptsItsFiles(t *testing.T) {
	haproxy := lookPath(t, "haproxy")
	balancerSites(t, func(s *site, r *Result) {
		dir := r.Balancer + "/haproxy"
		s.write("test.cfg", strings.ReplaceAll(s.read(dir+"/haproxy.cfg"), "/etc/haproxy", s.path(dir)))
		s.run(haproxy, "-c", "-f", s.path("test.cfg"))
	})
}

func TestNginxAcceptsItsFiles(t *testing.T) {
	nginx := lookPath(t, "nginx")
	balancerSites(t, func(s *site, r *Result) {
		dir := r.Balancer + "/nginx"
		config := strings.ReplaceAll(s.read(dir+"/conf.d/deucalion.conf"), "/etc/nginx", s.path(dir))
		// The check creates nginx's temporary directories, whose default paths need root.
		for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
			config += kind + "_temp_path " + s.path("temp") + ";\n"
		}
		s.write("test.conf", "pid "+s.path("pid")+"; events {} http {\naccess_log off;\n"+config+"}\n")
		s.run(nginx, "-t", "-e", "stderr", "-c", s.path("test.conf"))
	})
}
