// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && linux

package install_test

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	balancerURL = "https://metrics:9090"
	// otherDataDir is the guide's example of another data directory. The last node uses it.
	otherDataDir = "/srv/metrics"
)

func TestPackage(t *testing.T) {
	if os.Getenv("DEUCALION_PACKAGE") == "" {
		t.Skip(`DEUCALION_PACKAGE is not set; run "make test-deploy RUN=install"`)
	}
	image := importImage(t, os.Getenv("DEUCALION_DEBIAN_TREE"))
	t.Run("defaults", func(t *testing.T) {
		t.Parallel()
		testDefaults(t, image)
	})
	t.Run("guides", func(t *testing.T) {
		t.Parallel()
		testGuides(t, image)
	})
	t.Run("ansible", func(t *testing.T) {
		t.Parallel()
		testAnsible(t, image)
	})
}

// testGuides installs and operates a cluster. Each step builds on the previous ones.
func testGuides(t *testing.T, image string) {
	s := newSite(t, image)
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"install", s.install},
		{"start monitoring", s.startMonitoring},
		{"admin API", s.adminAPI},
		{"change configuration", s.changeConfiguration},
		{"renew certificates", s.renewCertificates},
		{"crash during writes", s.crash},
		{"reboot during writes", s.reboot},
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
	// The workstation has no compiler, so its clone holds the package that make would build.
	s.workstation.upload(t, os.Getenv("DEUCALION_PACKAGE"), "clone/dist/deucalion.deb")
	s.workstation.upload(t, "../../../deploy/compose/haproxy.cfg", "clone/deploy/compose/haproxy.cfg")
	s.workstation.must(t, "cd clone\nmake() { [ $1 = release ]; }\n"+blocks(t, installGuide, "Build the package")[0])
	s.run(t, blocks(t, installGuide, "Create keys and certificates")...)
	s.run(t, blocks(t, installGuide, "Write the configuration")...)

	start := blocks(t, installGuide, "Start the nodes")
	installPackage, dropIn, startNodes := start[0], start[1], start[2:]
	s.run(t, installPackage)
	useOtherDataDir(t, s.nodes[2], dropIn)
	s.run(t, startNodes...)

	peers := s.run(t, blocks(t, installGuide, "Load balancer")...)
	for _, n := range s.nodes {
		require.Contains(t, peers, n.addr(t)+":9190")
		process := "/proc/" + n.service(t, "MainPID")
		require.Equal(t, "deucalion\n", n.must(t, "stat -c %U "+process))
		require.Regexp(t, `(?m)^\S+ \S+ \S+ \S+ / ro,`, n.must(t, "cat "+process+"/mountinfo"), "the sandbox must be in effect")
		require.Empty(t, n.must(t, "find /etc/deucalion -type f -perm /o=r"), "files that every user can read")
	}
}

// useOtherDataDir gives node a separate mount at otherDataDir, and installs the guide's drop-in.
// Because of noauto, a boot mounts it only if the unit asks for it, which stands for a slow disk.
func useOtherDataDir(t *testing.T, node *machine, dropIn string) {
	t.Helper()
	node.must(t, `sudo mkdir /mnt/disk `+otherDataDir+`
		echo '/mnt/disk `+otherDataDir+` none bind,noauto' | sudo tee -a /etc/fstab
		sudo mount `+otherDataDir+`
		sudo chown deucalion: `+otherDataDir+`
		sudo mkdir /etc/systemd/system/deucalion.service.d
		sudo tee /etc/systemd/system/deucalion.service.d/override.conf <<'END'`+"\n"+dropIn+`END
		sudo systemctl daemon-reload`)
}

// startMonitoring runs the separate Prometheus on the machine of the load balancer.
func (s *site) startMonitoring(t *testing.T) {
	s.run(t, "tar -c ca.pem monitor.password -C /usr/share/deucalion alerts.yml | ssh metrics tar -x")
	s.balancer.must(t, "cat >prometheus.yml <<'END'\n"+blocks(t, "monitoring.md", "Scrape the nodes")[0]+"END\n"+
		"sudo systemd-run --unit=monitor --uid=reader --same-dir "+
		"prometheus --config.file=prometheus.yml --storage.tsdb.path=data --web.listen-address=:9091")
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
		s.run(t, "curl -fsS --cacert ca.pem -u added:secret https://"+n.name+":9090/api/v1/labels")
		n.must(t, "sudo test -s /etc/deucalion/retention.yml")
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

// crash kills the leader, which systemd must restart. Writes in flight may fail.
func (s *site) crash(t *testing.T) {
	s.awaitHealthy(t)
	s.writeDuring(t, "crash", func() {
		leader := s.leader(t)
		leader.must(t, "sudo bash -c 'kill -9 "+leader.service(t, "MainPID")+"'")
		leader.await(t, "systemctl show --property=NRestarts deucalion", "NRestarts=1")
		s.awaitHealthy(t)
	})
}

// reboot reboots the node with the other data directory, which must return by itself.
func (s *site) reboot(t *testing.T) {
	node := s.nodes[2]
	s.writeDuring(t, "reboot", func() {
		node.reboot(t)
		require.Equal(t, "/mnt/disk", strings.TrimSpace(node.must(t, "findmnt -no FSROOT "+otherDataDir)), "the unit must wait for the mount")
		s.awaitHealthy(t)
	})
	require.Equal(t, "0", node.service(t, "NRestarts"))
	node.must(t, "sudo test -d /mnt/disk/raft")
	require.Empty(t, node.must(t, "sudo ls -A /var/lib/deucalion"))
}

// nextPackage replaces deucalion.deb with a later version whose configuration files differ, so that
// they conflict with the reader's. The binary stays the same: test/upgrade covers different ones.
const nextPackage = `
dpkg-deb --raw-extract deucalion.deb next
sed -i 's/^Version: .*/&+next/' next/DEBIAN/control
rm -f next/DEBIAN/md5sums
for file in $(cat next/DEBIAN/conffiles); do echo '# A new default.' >>"next$file"; done
dpkg-deb --root-owner-group -Znone --build next deucalion.deb`

// upgrade installs a later package, which must keep the configuration and fail no write.
func (s *site) upgrade(t *testing.T) {
	const checksums = "sudo sha256sum /etc/default/deucalion /etc/deucalion/prometheus.yml"
	s.run(t, nextPackage, blocks(t, installGuide, "Rolling restart")[0])
	starts := func(n *machine) int { return n.logged(t, "--unit=deucalion", "msg=\"Starting Deucalion\"") }
	configured, started := map[*machine]string{}, map[*machine]int{}
	// Some editors add a byte order mark, which must not cost the node its flags.
	s.nodes[0].must(t, `sudo sed -i '1s/^/\xef\xbb\xbf/' /etc/default/deucalion`)
	for _, n := range s.nodes {
		configured[n], started[n] = n.must(t, checksums), starts(n)
	}
	failed := s.writeDuring(t, "upgrade", func() {
		require.Len(t, s.restartedBy(t, func() { s.run(t, blocks(t, "upgrade.md", "Rolling upgrade")...) }), 3)
	})
	require.Empty(t, failed, "clients must see no interruption")
	for _, n := range s.nodes {
		require.Contains(t, n.must(t, "dpkg-query --show deucalion"), "+next")
		require.Equal(t, configured[n], n.must(t, checksums))
		require.Equal(t, "enabled", n.service(t, "UnitFileState"))
		require.Equal(t, started[n]+1, starts(n), "the package itself must not restart %s", n.name)
		require.Zero(t, n.logged(t, "--unit=deucalion", "/FAILURE"), "every graceful stop must succeed")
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
	s.nodes[2].must(t, "echo DEUCALION_FLAGS=--misspelled | sudo tee /etc/default/deucalion")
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
