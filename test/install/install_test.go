// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build linux

package install_test

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const balancerURL = "https://metrics:9090"

// TestGuides installs and operates a cluster. Each step builds on the previous ones.
func TestGuides(t *testing.T) {
	if os.Getenv("DEUCALION_PACKAGE") == "" {
		t.Skip(`DEUCALION_PACKAGE is not set; run "make release-test"`)
	}
	s := newSite(t)
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"install", s.install},
		{"start monitoring", s.startMonitoring},
		{"admin API", s.adminAPI},
		{"change configuration", s.changeConfiguration},
		{"renew certificates", s.renewCertificates},
		{"upgrade during writes", s.upgrade},
		{"scrapes and rules", s.scrapesAndRules},
		{"unsafe restarts", s.unsafeRestarts},
	} {
		if !t.Run(step.name, step.run) {
			return
		}
	}
}

func (s *site) install(t *testing.T) {
	s.workstation.Must(t, blocks(t, installGuide, "Build the package")[0])
	for _, heading := range []string{"Create keys and certificates", "Write the configuration", "Start the nodes"} {
		s.run(t, blocks(t, installGuide, heading)...)
	}
	peers := s.run(t, blocks(t, installGuide, "Load balancer")...)
	for _, n := range s.nodes {
		require.Contains(t, peers, n.Addr+":9190")
		require.Equal(t, n.Name+"\n", n.Must(t, "hostname"))
		require.Equal(t, "deucalion\n", n.Must(t, `stat -c %U "/proc/$(cat /run/deucalion.unit)"`))
		require.Empty(t, n.Must(t, "find /etc/deucalion -type f -perm /o=r"), "files that every user can read")
	}
	roundTrip, err := time.ParseDuration(s.nodes[0].Must(t,
		"curl -fsS --cacert /etc/deucalion/ca.pem -o /dev/null -w '%{time_connect}s' https://node2:9090/-/healthy"))
	require.NoError(t, err)
	require.GreaterOrEqual(t, roundTrip, 2*delay)
}

// startMonitoring runs the separate Prometheus on the machine of the load balancer.
func (s *site) startMonitoring(t *testing.T) {
	s.run(t, "tar -c ca.pem monitor.password -C /usr/share/deucalion alerts.yml | ssh metrics tar -x")
	s.balancer.Must(t, "cd\ncat >prometheus.yml <<'END'\n"+blocks(t, "monitoring.md", "Scrape the nodes")[0]+"END\n"+
		"setsid prometheus --config.file=prometheus.yml --storage.tsdb.path=data --web.listen-address=:9091 </dev/null >/var/lib/prometheus.log 2>&1 &")
}

func (s *site) adminAPI(t *testing.T) {
	const transfer = "curl -fsS --cacert ca.pem -X POST " + balancerURL + "/api/v1/admin/cluster/transfer_leader"
	s.fails(t, transfer, "401")
	s.fails(t, transfer+` -u "grafana:$(cat grafana.password)"`, "403")
	s.run(t, "deucalion transfer-leader --http.config.file=http.yml --url="+balancerURL)
}

// changeConfiguration rolls out a rule, a user, a policy file, and a role for a client certificate.
func (s *site) changeConfiguration(t *testing.T) {
	s.run(t, "mkdir rules",
		"echo 'groups: [{name: new, rules: [{record: added, expr: vector(7)}]}]' >rules/new.yml",
		`htpasswd -nbB added secret | sed -n 's/:/: /; s/^./  &/p' >>web.yml`,
		"sed -i 's/^users: {/&added: [read], /' roles.yml",
		"echo 'rules: []' >retention.yml",
		"echo 'certificates: {monitor.example.com: [read]}' >>roles.yml")
	s.run(t, blocks(t, "change-configuration.md", "With a shell")...)
	for _, n := range s.nodes {
		s.run(t, "curl -fsS --cacert ca.pem -u added:secret https://"+n.Name+":9090/api/v1/labels")
		n.Must(t, "test -s /etc/deucalion/retention.yml")
	}
	s.run(t, blocks(t, "security.md", "Certificates")...)
	s.run(t, blocks(t, "security.md", "Credentials for commands")...)
}

func (s *site) renewCertificates(t *testing.T) {
	s.run(t, blocks(t, installGuide, "Create keys and certificates")[1], blocks(t, installGuide, "Start the nodes")[0])
	s.run(t, blocks(t, installGuide, "Load balancer")...)
	s.run(t, `for host in $NODES $BALANCER; do
		openssl pkey -in "$host/node-key.pem" -pubout -out public.pem
		curl -K curlrc -fsS --pinnedpubkey public.pem "https://$host:9090/-/healthy"
	done`)
}

// upgrade installs the same package again, which runs the package's upgrade scripts. test/upgrade
// covers different versions.
func (s *site) upgrade(t *testing.T) {
	s.run(t, blocks(t, installGuide, "Rolling restart")[0])
	count := s.writeDuring(t, func() {
		require.Len(t, s.restartedBy(t, func() { s.run(t, blocks(t, "upgrade.md", "Rolling upgrade")...) }), 3)
	})
	t.Logf("%d writes were acknowledged", count)
	for _, n := range s.nodes {
		s.awaitValue(t, "https://"+n.Name+":9090", "count_over_time(written[1h])", count)
	}
}

func (s *site) scrapesAndRules(t *testing.T) {
	const scraped, monitorURL = "sum(max_over_time(up[1h]))", "http://metrics:9091"
	s.awaitValue(t, balancerURL, scraped, 3)
	s.awaitValue(t, balancerURL, "added", 7)
	s.awaitValue(t, monitorURL, scraped, 3)
	require.Contains(t, s.run(t, "curl -fsS "+monitorURL+"/api/v1/rules"), "DeucalionNoLeader")
	require.Contains(t, s.run(t, "curl -fsS "+monitorURL+"/api/v1/alertmanagers"), "alertmanager:9093")
}

// unsafeRestarts checks that the rolling restart never takes a second node down.
func (s *site) unsafeRestarts(t *testing.T) {
	restart := blocks(t, installGuide, "Rolling restart")[1]
	s.nodes[2].Must(t, "echo DEUCALION_FLAGS=--misspelled >/etc/default/deucalion")
	for _, c := range []struct {
		name, variables string
		restarted       []string
	}{
		{"a node does not come back", `NODES="node3 node1 node2" WAIT=1 `, []string{"node3"}},
		{"the last node is already down", "", nil},
		{"the list omits the node that is down", `NODES="node1 node2" `, nil},
	} {
		require.Equal(t, c.restarted, s.restartedBy(t, func() { s.fails(t, c.variables+restart, "Stopped: ") }), c.name)
	}
	s.run(t, "curl -K curlrc -fsS "+balancerURL+"/-/ready")
}
