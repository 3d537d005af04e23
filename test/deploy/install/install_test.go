// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && linux

package install_test

import (
	"context"
	"errors"
	"os"
	"strconv"
	"strings"
	"sync"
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
	t.Run("upgrade without init", func(t *testing.T) {
		t.Parallel()
		testUpgradeWithoutInit(t, image)
	})
	t.Run("upgrade from the last release", func(t *testing.T) {
		t.Parallel()
		testUpgradeFromRelease(t, image)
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
		{"push a job", s.pushJob},
		{"change flags and users", s.changeFlagsAndUsers},
		{"change while a machine is off", s.changeWhileMachineIsOff},
		{"older copy of the directory", s.olderCopy},
		{"renew certificates", s.renewCertificates},
		{"crash during writes", s.crash},
		{"reboot during writes", s.reboot},
		{"rebuild during writes", s.rebuild},
		{"replace a machine", s.replaceMachine},
		{"back up", s.backUp},
		{"upgrade during writes", s.upgrade},
		{"scrapes and rules", s.scrapesAndRules},
		{"unsafe restarts", s.unsafeRestarts},
	} {
		if !t.Run(step.name, step.run) {
			return
		}
	}
}

// countCommands prints the number of commands in the function f. Bash prints each of them on a
// line of its own, and indents the body of a loop further.
const countCommands = `declare -f f | grep '^    [^ ]' | grep -cv '^    do$\|^    done'`

func (s *site) install(t *testing.T) {
	var steps []string
	for _, heading := range []string{
		"Build the package", "Create the cluster's files", "Start the nodes", "Push the configuration",
	} {
		steps = append(steps, blocks(t, installGuide, heading)...)
	}
	script := strings.Join(steps, "")
	require.Equal(t, "7\n", s.workstation.must(t, "f() {\n"+script+"}\n"+countCommands))

	// The guide's variant for another data directory begins after the installation of the package.
	last := s.nodes[len(s.nodes)-1]
	last.upload(t, os.Getenv("DEUCALION_PACKAGE"), "deucalion.deb")
	last.must(t, "sudo apt-get install -y ./deucalion.deb")
	useOtherDataDir(t, last, blocks(t, installGuide, "Another data directory")[1])

	// The workstation has no compiler, so its clone holds the package that make would build.
	s.workstation.upload(t, os.Getenv("DEUCALION_PACKAGE"), "clone/dist/deucalion_1_all.deb")
	const clone = "cd clone\nmake() { [ $1 = release ]; }\n"
	peers := s.workstation.must(t, clone+script)
	require.Contains(t, peers, "all nodes agree")
	query := s.workstation.must(t, clone+strings.Join(blocks(t, "../README.md", "The cluster directory"), ""))
	require.Contains(t, query, `"status":"success"`)
	require.Contains(t, s.balancer.must(t, "ps -o user= -C haproxy"), "haproxy", "the workers must not run as root")
	for _, n := range s.nodes {
		require.Contains(t, peers, n.addr(t)+":9190")
		process := "/proc/" + n.service(t, "MainPID")
		require.Equal(t, "deucalion\n", n.must(t, "stat -c %U "+process))
		require.Regexp(t, `(?m)^\S+ \S+ \S+ \S+ / ro,`, n.must(t, "cat "+process+"/mountinfo"), "the sandbox must be in effect")
		require.Empty(t, n.must(t, "sudo -u nobody find /etc/deucalion -type f -readable 2>/dev/null || true"), "files that every user can read")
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
	s.run(t, "tar -c -C operator ca.pem monitor.password -C /usr/share/deucalion deucalion-alerts.yml | ssh metrics tar -x")
	s.balancer.must(t, "cat >prometheus.yml <<'END'\n"+blocks(t, "monitoring.md", "Scrape the nodes")[0]+"END\n"+
		"sudo systemd-run --unit=monitor --uid=reader --same-dir "+
		"prometheus --config.file=prometheus.yml --storage.tsdb.path=data --web.listen-address=:9091")
}

func (s *site) adminAPI(t *testing.T) {
	const transfer = "curl -fsS --cacert operator/ca.pem -X POST " + balancerURL + "/api/v1/admin/cluster/transfer_leader"
	s.fails(t, transfer, "401")
	s.fails(t, transfer+` -u "grafana:$(cat operator/grafana.password)"`, "403")
	s.run(t, "deucalion transfer-leader --url="+balancerURL)
}

// pushJob pushes a job and a rule, then a mistake that is refused, and then one that it undoes.
func (s *site) pushJob(t *testing.T) {
	const job = `echo "- {job_name: haproxy, static_configs: [{targets: ['metrics:8404']}]}" >>operator/config/prometheus.yml`
	rule := func(expr string) string {
		return "echo 'groups: [{name: new, rules: [{record: added, expr: " + expr + "}]}]' >operator/config/rules/new.yml"
	}
	push := strings.Join(blocks(t, "configure.md", "Push a change"), "")
	logins := func() int { return s.nodes[0].logged(t, "--unit=ssh", "Accepted publickey") }
	before := logins()
	require.Positive(t, before)

	s.run(t, job, rule("vector(7)"), push)
	s.requireRule(t, "vector(7)")
	s.fails(t, rule("vector(")+"\n"+push, "rules/new.yml")
	s.run(t, rule("vector(8)"), push)
	s.requireRule(t, "vector(8)")
	s.run(t, blocks(t, "configure.md", "Undo a change")...)
	s.requireRule(t, "vector(7)")
	require.Equal(t, before, logins(), "a change of the configuration needs no ssh")
}

// requireRule checks that all nodes have loaded the rule with the expression expr.
func (s *site) requireRule(t *testing.T, expr string) {
	t.Helper()
	for _, n := range s.nodes {
		require.Contains(t, s.run(t, s.curl()+"'https://"+n.name+":9090/api/v1/rules?rule_name\\[\\]=added'"), expr, n.name)
	}
}

func (s *site) changeFlagsAndUsers(t *testing.T) {
	s.run(t, "echo --query.max-concurrency=7 >>operator/extra.args",
		blocks(t, "security.md", "Add a user")[0],
		applyCommand(t))
	require.Contains(t, s.run(t, "deucalion peers"), "a restart is pending on node1, node2, node3")
	s.workstation.await(t, s.profile+blocks(t, "security.md", "Credentials for commands")[0], "leader")
	s.restartUnnoticed(t, "restart", blocks(t, operationsGuide, "Rolling restart")...)
	for _, n := range s.nodes {
		require.Contains(t, s.run(t, s.curl()+"https://"+n.name+":9090/api/v1/status/flags"), `"query.max-concurrency":"7"`)
	}
}

func applyCommand(t *testing.T) string {
	t.Helper()
	return blocks(t, operationsGuide, "Change flags, users or certificates")[0]
}

// changeWhileMachineIsOff replaces a leaked password, which node2 must be reported to accept.
func (s *site) changeWhileMachineIsOff(t *testing.T) {
	const login = `for node in $NODES; do
		curl -s --cacert operator/ca.pem -u "grafana:$(cat ~/leaked)" -o /dev/null -w '%{http_code} ' "https://$node:9090/metrics"
	done`
	s.run(t, "cp -a . ~/older-copy", "cp operator/grafana.password ~/leaked", "deucalion keygen >operator/grafana.password")
	s.nodes[1].powerOff(t)
	s.fails(t, applyCommand(t), "not all machines have the files")
	s.nodes[1].powerOn(t)
	s.awaitHealthy(t)
	require.Equal(t, "401 200 401 ", s.run(t, login))
	s.fails(t, "deucalion peers --wait-for-agreement --timeout=0s", "different generations of their files")
	s.awaitValue(t, balancerURL, `count(ALERTS{alertname="DeucalionFilesDiffer", instance="node2:9090"})`, 1)

	s.run(t, applyCommand(t), "deucalion peers --wait-for-agreement")
	require.Equal(t, "401 401 401 ", s.run(t, login))
}

func (s *site) olderCopy(t *testing.T) {
	s.fails(t, "cd ~/older-copy\nsed -i '/^users:/a\\  bob: [read]' operator/roles.yml\n"+applyCommand(t), "which this directory has never had")
	require.Equal(t, 4, strings.Count(s.run(t, "deucalion apply . --dry-run"), "no file changes"))
}

func (s *site) renewCertificates(t *testing.T) {
	const served = `for host in $NODES $BALANCER; do
		openssl s_client -connect "$host:9090" </dev/null 2>/dev/null | openssl x509 -noout -serial
	done`
	old := strings.Fields(s.run(t, served))
	require.Len(t, old, 4)
	failed := s.writeDuring(t, "renewal", func() { s.run(t, blocks(t, "security.md", "Certificates")[0], applyCommand(t)) })
	require.Empty(t, failed, "clients must see no interruption")
	s.awaitHealthy(t)
	for _, serial := range strings.Fields(s.run(t, served)) {
		require.NotContains(t, old, serial)
	}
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

// reboot reboots all machines. The node with the other data directory must also return by itself.
func (s *site) reboot(t *testing.T) {
	node := s.nodes[2]
	ctx, cancel := context.WithCancel(t.Context())
	var firmware sync.WaitGroup
	defer firmware.Wait()
	defer cancel()
	boots := make([]error, len(s.nodes))
	for i, n := range s.nodes {
		firmware.Go(func() { boots[i] = n.bootAfterShutdown(ctx) })
	}
	s.writeDuring(t, "reboot", func() {
		require.Contains(t, s.run(t, blocks(t, operationsGuide, "Reboot the machines")...), "Rebooted all 3 nodes")
		cancel()
		firmware.Wait()
		require.NoError(t, errors.Join(boots...))
		require.Equal(t, "/mnt/disk", strings.TrimSpace(node.must(t, "findmnt -no FSROOT "+otherDataDir)), "the unit must wait for the mount")
		s.awaitHealthy(t)
	})
	require.Equal(t, "0", node.service(t, "NRestarts"))
	node.must(t, "sudo test -d /mnt/disk/raft")
	require.Empty(t, node.must(t, "sudo ls -A /var/lib/deucalion"))
}

// rebuild empties the node whose data directory is a mount point, but not while another is down.
func (s *site) rebuild(t *testing.T) {
	node := s.nodes[2]
	s.nodes[0].must(t, "sudo systemctl stop deucalion")
	s.fails(t, "deucalion rebuild node3 --timeout=5s", "Nothing was changed")
	s.nodes[0].must(t, "sudo systemctl start deucalion")
	s.awaitHealthy(t)
	s.writeDuring(t, "rebuild", func() { require.Contains(t, s.run(t, "deucalion rebuild node3"), otherDataDir+"/old-") })
	node.must(t, "sudo sh -c 'test -d "+otherDataDir+"/old-*/raft'")
	require.Equal(t, "enabled", node.service(t, "UnitFileState"))
	require.Equal(t, s.timestamps(t, s.nodes[0], "crash"), s.timestamps(t, node, "crash"))
}

// replaceMachine replaces node3 with a new machine, which must get all data and the configuration.
func (s *site) replaceMachine(t *testing.T) {
	node := s.nodes[2]
	s.writeDuring(t, "replacement", func() {
		node.replace(t)
		s.grantSSH(t, []*machine{node})
		s.run(t, "ssh-keygen -R node3")
		s.run(t, blocks(t, "nodes.md", "Replace a node")...)
		s.awaitHealthy(t)
	})
	require.Equal(t, s.timestamps(t, s.nodes[0], "crash"), s.timestamps(t, node, "crash"))
	s.requireRule(t, "vector(7)")
}

// backUp sets up the backups, and starts the timer's service on all nodes.
func (s *site) backUp(t *testing.T) {
	const destination = "/mnt/backups"
	for _, n := range s.nodes {
		n.must(t, "sudo install -d -o deucalion "+destination)
	}
	// With the default of a day, a second backup would be due at midnight.
	s.run(t, "echo --backup.interval=100y >>operator/extra.args", "deucalion init . --backup="+destination,
		applyCommand(t), "deucalion restart")
	backups := 0
	for _, n := range s.nodes {
		n.must(t, "systemctl is-active deucalion-backup.timer && sudo systemctl start deucalion-backup.service")
	}
	for _, n := range s.nodes {
		s.workstation.await(t, s.profile+s.curl()+"https://"+n.name+":9090/metrics | "+
			"grep '^deucalion_backup_last_success_timestamp_seconds [1-9]'", "")
	}
	for _, n := range s.nodes {
		list := n.must(t, "sudo -u deucalion deucalion backup list --from="+destination+" --output=json 2>/dev/null | jq length")
		count, err := strconv.Atoi(strings.TrimSpace(list))
		require.NoError(t, err)
		backups += count
	}
	require.Equal(t, 1, backups, "the three timers must take one backup")
}

// nextPackage writes deucalion-new.deb, a later version whose configuration files differ, so that
// they conflict with the reader's. The binary stays the same: test/upgrade covers different ones.
const nextPackage = `
dpkg-deb --raw-extract deucalion.deb next
sed -i 's/^Version: .*/&+next/' next/DEBIAN/control
rm -f next/DEBIAN/md5sums
for file in $(cat next/DEBIAN/conffiles); do echo '# A new default.' >>"next$file"; done
dpkg-deb --root-owner-group -Znone --build next deucalion-new.deb`

// upgrade installs a later package, which must keep the configuration and fail no write.
func (s *site) upgrade(t *testing.T) {
	const checksums = "sudo sha256sum /etc/deucalion/deucalion.args /etc/deucalion/web.yml"
	s.run(t, nextPackage)
	// Some editors add a byte order mark, which must not cost the node its flags. The comment makes
	// init keep the file.
	s.run(t, `sed -i '1s/^/\xef\xbb\xbf/; $a # Edited.' node1/deucalion.args`, applyCommand(t))
	configured := map[*machine]string{}
	for _, n := range s.nodes {
		configured[n] = n.must(t, checksums)
	}
	// With one start per node, neither the package nor needrestart has restarted one.
	s.restartUnnoticed(t, "upgrade", blocks(t, "upgrade.md", "Rolling upgrade")[0])
	for _, n := range s.nodes {
		require.Contains(t, n.must(t, "dpkg-query --show deucalion"), "+next")
		require.Equal(t, configured[n], n.must(t, checksums))
		require.Equal(t, "enabled", n.service(t, "UnitFileState"))
		require.Zero(t, n.logged(t, "--unit=deucalion", "/FAILURE"), "every graceful stop must succeed")
	}
}

func (s *site) scrapesAndRules(t *testing.T) {
	const scraped, monitorURL = "sum(max_over_time(up[1h]))", "http://metrics:9091"
	s.awaitValue(t, balancerURL, scraped, 4) // The nodes and HAProxy.
	s.awaitValue(t, balancerURL, "added", 7)
	s.awaitValue(t, monitorURL, scraped, 3)
	require.Contains(t, s.run(t, "curl -fsS "+monitorURL+"/api/v1/rules"), "DeucalionNoQuorum")
	require.Contains(t, s.run(t, "curl -fsS "+monitorURL+"/api/v1/alertmanagers"), "alertmanager:9093")
}

// unsafeRestarts checks that the rolling restart never takes a second node down.
func (s *site) unsafeRestarts(t *testing.T) {
	for _, n := range s.nodes {
		n.must(t, "echo --misspelled | sudo tee -a /etc/deucalion/deucalion.args")
	}
	const countReady = `for node in $NODES; do curl -K operator/curlrc -s "https://$node:9090/-/ready" || true; done | grep -c 'is Ready'`
	s.fails(t, "deucalion restart --timeout=15s", "has not come back")
	require.Equal(t, "2\n", s.run(t, countReady))
	s.fails(t, "deucalion restart", "would cost the quorum")
	require.Equal(t, "2\n", s.run(t, countReady))

	s.fails(t, applyCommand(t), "edited on the machine: deucalion.args")
	s.run(t, "deucalion apply . --force")
	s.awaitHealthy(t)
}
