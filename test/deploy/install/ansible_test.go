// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && linux

package install_test

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	configPath = "/etc/deucalion/prometheus.yml"
	readyCheck = "curl -fsS localhost:9090/-/ready"
)

// testAnsible rolls out a valid and then an invalid file with the shipped playbook.
func testAnsible(t *testing.T, image string) {
	const valid, invalid = "global: {scrape_interval: 23s}", "global: {scrape_intervall: 30s}"
	s := newPlainSite(t, image)
	rollOut := blocks(t, "configure.md", "With Ansible")[0]
	s.workstation.upload(t, "../../../deploy/ansible/rollout.yml", "rollout.yml")
	s.run(t, `printf '%s\n' '[deucalion]' node1 node2 node3 >hosts`)
	requireValidFile := func() {
		t.Helper()
		for _, n := range s.nodes {
			require.Equal(t, valid+"\n", n.must(t, "sudo cat "+configPath), n.name)
			require.Equal(t, "root:deucalion 640\n", n.must(t, "stat -c '%U:%G %a' "+configPath), n.name)
			require.Contains(t, n.must(t, "curl -fsS localhost:9090/api/v1/status/config"), "scrape_interval: 23s", n.name)
		}
	}

	require.Contains(t, s.run(t, "echo '"+valid+"' >prometheus.yml", rollOut), "Wait until all nodes agree")
	requireValidFile()

	const changeTime = "stat -c %z " + configPath
	first, second := s.nodes[0], s.nodes[1]
	changed := second.must(t, changeTime)
	s.fails(t, "echo '"+invalid+"' >prometheus.yml\n"+rollOut, "scrape_intervall")
	requireValidFile()
	require.Equal(t, changed, second.must(t, changeTime), "the rollout must stop at the first node")
	first.must(t, "deucalion peers --wait-for-agreement --timeout=1m")
	first.must(t, "sudo systemctl restart deucalion")
	first.await(t, readyCheck, "")
}

// newPlainSite starts a cluster without TLS for clients, passwords or a load balancer. Its
// configuration file has the owner and mode of the installation guide.
func newPlainSite(t *testing.T, image string) *site {
	t.Helper()
	all := startMachines(t, image, "node1", "node2", "node3", "workstation")
	// Ansible refuses to run without a UTF-8 locale.
	s := &site{nodes: all[:3], workstation: all[3], profile: "export LC_ALL=C.UTF-8\n"}
	s.grantSSH(t, s.nodes)
	for _, n := range s.nodes {
		n.upload(t, os.Getenv("DEUCALION_PACKAGE"), "deucalion.deb")
		n.must(t, "sudo apt-get install -y ./deucalion.deb")
	}
	key := s.nodes[0].must(t, "deucalion keygen")
	for _, n := range s.nodes {
		n.must(t, "cat >cluster.key <<'END'\n"+key+`END
			echo 'global: {}' >prometheus.yml
			sudo install --group=deucalion --mode=640 cluster.key prometheus.yml /etc/deucalion
			flags="--node.id=$(uname -n) $(printf -- '--cluster.peer=%s ' node1 node2 node3)"
			flags+="--cluster.bootstrap-expect=3 --cluster.key-file=/etc/deucalion/cluster.key"
			echo "DEUCALION_FLAGS=\"$flags --web.enable-lifecycle\"" | sudo tee /etc/default/deucalion
			sudo systemctl start deucalion`)
	}
	for _, n := range s.nodes {
		n.await(t, readyCheck, "")
	}
	return s
}
