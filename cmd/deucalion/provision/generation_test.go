// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
)

func TestEachChangeOfAMachineIsAGeneration(t *testing.T) {
	s := newSite(t)
	first := s.update(Options{})
	require.Equal(t, 1, first.Generation.Number())
	s.write(mainConfig, "")
	require.Equal(t, first.Generation, s.update(Options{}).Generation, "the pushed configuration has its own versions")

	s.write("node2/own/token", "only for node2")
	second := s.update(Options{})
	require.Equal(t, []nodefiles.Generation{first.Generation, second.Generation}, second.Generations)
	require.Len(t, second.Folders, 5)
	for name, f := range second.Folders {
		m, err := nodefiles.ParseManifest([]byte(s.read(name + "/" + nodefiles.ManifestFile)))
		require.NoError(t, err)
		require.Equal(t, second.Generation, m.Generation)
		require.Equal(t, f.Manifest, m)
		require.Equal(t, name == "node2", m.Files["own/token"] != "")
	}

	s.remove(generationsFile)
	require.Equal(t, second.Generation, s.update(Options{}).Generation, "the manifests also have it")
	forced := s.update(Options{Supersede: []nodefiles.Generation{"9-other"}})
	require.Equal(t, 10, forced.Generation.Number())
	require.Contains(t, forced.Generations, nodefiles.Generation("9-other"))
}

func TestMachineFilesAreNotPushed(t *testing.T) {
	s := newSite(t)
	s.write("operator/monitor.password", "another\n")
	s.write(configDir+"ca.pem", "the CA of a target")
	r := s.update(Options{Add: []string{"node4"}})
	require.False(t, r.Push)
	require.Equal(t, "another\n", s.read("node4/monitor.password"))
	require.Contains(t, s.read("node1/nodes.yml"), "node4:9090")
	require.Equal(t, "the CA of a target", s.read(configDir+"ca.pem"))
	require.NoFileExists(t, s.path(configDir+"monitor.password"))
}

func TestOlderConfigurationMovesToTheNodeFiles(t *testing.T) {
	for _, newline := range []string{"\n", "\r\n"} {
		s := newSite(t)
		want := strings.ReplaceAll(initialConfig[strings.Index(initialConfig, "global:"):], "\n", newline)
		older := strings.ReplaceAll(want, nodeConfigDir, "")
		s.write(mainConfig, older)
		s.write(configDir+"nodes.yml", s.read("node1/nodes.yml"))
		s.write(configDir+"monitor.password", "outdated")
		require.Empty(t, s.update(Options{Add: []string{"node4", "node5"}}).Notes)
		require.Contains(t, s.read(configDir+"nodes.yml"), "node4:9090")
		require.Equal(t, s.read("operator/monitor.password"), s.read(configDir+"monitor.password"))
		for _, wantMoved := range []bool{true, false} {
			moved, err := UseNodeFiles(s.dir)
			require.NoError(t, err)
			require.Equal(t, wantMoved, moved)
			require.Equal(t, want, s.read(mainConfig))
		}

		s.write(mainConfig, strings.ReplaceAll(older, "[nodes.yml]", "['nodes.yml']"))
		require.Contains(t, notes(s.update(Options{})), "can bring back an old password")
	}
}

func TestCertificatesHaveTheNamesOfClients(t *testing.T) {
	s := newSite(t)
	namesOf := func(machine string) []string {
		chain, err := parseCertificates([]byte(s.read(machine + "/node.pem")))
		require.NoError(t, err)
		names := chain[0].DNSNames
		for _, ip := range chain[0].IPAddresses {
			names = append(names, ip.String())
		}
		return names
	}
	s.write(extraArgsFile, "--web.external-url=https://Prometheus.example.org:9090/\n")
	s.update(Options{
		DNSNames: []string{"all.example.org", "10.0.0.9"},
		FullNames: func([]string) map[string]string {
			return map[string]string{"metrics": "metrics.corp", "node1": "node1.corp"}
		},
	})
	require.Empty(t, s.update(Options{}).Changed, "the names are remembered, also while DNS is down")
	shared := []string{"deucalion", "prometheus.example.org", "all.example.org", "10.0.0.9"}
	require.ElementsMatch(t, append(slices.Clone(shared), "metrics", "metrics.corp"), namesOf("metrics"))
	require.ElementsMatch(t, append(slices.Clone(shared), "node2"), namesOf("node2"))
	require.Contains(t, s.args("metrics/haproxy/haproxy.cfg"), "server node1 node1.corp:9090")
	require.Contains(t, s.args("metrics/haproxy/haproxy.cfg"), "user haproxy")

	s.update(Options{DNSNames: []string{""}})
	require.ElementsMatch(t, []string{"deucalion", "prometheus.example.org", "node2"}, namesOf("node2"))
	s.refuses(Options{DNSNames: []string{"a.example.org,b.example.org"}}, "--dns-name")
	require.NoError(t, os.Remove(s.path(caKeyFile)))
	s.refuses(Options{DNSNames: []string{"new.example.org"}}, "node.pem is not valid for new.example.org")
	s.update(Options{})
}

func TestFullNamesComeFromSearchDomains(t *testing.T) {
	zone := []string{"node1.b.test", "node2.a.test", "node2.b.test", "node3.a.test"}
	full := fullNames([]string{"node1", "node2", "node3", "node4"},
		[]byte("# node1\n10.0.0.3 node3.a.test node3\n"), []byte("domain old.test\nsearch A.test. b.test\nnameserver 127.0.0.53\n"),
		func(name string) bool { return slices.Contains(zone, name) })
	require.Equal(t, map[string]string{"node1": "node1.b.test", "node2": "node2.a.test"}, full)
}

func TestMachineOf(t *testing.T) {
	for _, machine := range []string{"node-1", "10.0.0.1", "fd00::3", "ip6-localhost"} {
		require.Equal(t, machine, MachineOf(NodeID(machine)))
	}
}
