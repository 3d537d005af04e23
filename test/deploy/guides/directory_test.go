// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// useSrvMetrics makes /srv/metrics the data directory of the next start.
const useSrvMetrics = `sudo mkdir -p /etc/systemd/system/deucalion.service.d
echo Environment=DEUCALION_DATA=/srv/metrics | sudo tee /etc/systemd/system/deucalion.service.d/override.conf`

// TestPageDataDirectory moves the data of all nodes to volumes, and then starts the nodes without
// those volumes.
func TestPageDataDirectory(t *testing.T) {
	s := newCluster(t)
	move := s.procedure(nodesPage, "## Move a data directory")
	for _, node := range nodeNames {
		s.on(node, "sudo mount -t tmpfs tmpfs /srv", "sudo mkdir /srv/metrics /var/lib/volume",
			"echo /var/lib/volume /srv/metrics none bind | sudo tee /etc/fstab", "sudo mount /srv/metrics")
		s.on(node, move.command("rsync -aH")+" || [ $? = 24 ]", move.command("systemctl stop"), move.command("rsync -aH"),
			useSrvMetrics, move.command("systemctl start"))
		s.awaitValue("sum(count_over_time(history[30d]))", historyDays, node)
	}

	for _, node := range nodeNames {
		s.on(node, "sudo systemctl stop deucalion", "sudo umount /srv/metrics", "sudo chown deucalion: /srv/metrics")
	}
	s.run(startNodes, `echo 'groups: [{name: stray, interval: 1s, rules: [{record: stray, expr: vector(7)}]}]' >operator/config/rules/stray.yml`, pushConfig)
	s.awaitValue("stray", 7, nodeNames...)

	p := s.procedure(nodesPage, "## A volume was not mounted")
	for _, node := range nodeNames {
		s.on(node, "sudo systemctl stop deucalion", p.command("sudo mount"))
	}
	s.run(startNodes)
	s.awaitIntact(nodeNames...)
	s.awaitValue("absent_over_time(stray[1h])", 1, "node1")

	s.on("node1", "{\n"+p.command("recover --yes")+"\n} </dev/null >stray.log 2>&1 &")
	s.await("ssh -n node1 curl -sS 127.0.0.1:9099/-/ready", "is Ready")
	name := snapshotName.FindString(s.run(p.command("tsdb/snapshot")))
	require.NotEmpty(t, name)
	s.run(snapshotName.ReplaceAllString(strings.Join([]string{p.command("rsync -a"), p.command("deucalion import")}, "\n"), name))
	s.awaitValue("last_over_time(stray[1h])", 7, nodeNames...)
}

// TestPageFileCopy recovers a copy that has only the blocks. The retention of the flags is too short,
// and must not apply while the node lacks the pushed configuration that overrides it.
func TestPageFileCopy(t *testing.T) {
	s := newSite(t)
	s.run("echo --storage.tsdb.retention.time=2d >>operator/extra.args",
		addToTSDBSection("    retention: {time: 30d}\n"),
		"deucalion init .", installNodes, startNodes, pushConfig)
	s.importHistory(1)
	s.awaitIntact(nodeNames...)
	p := s.procedure(recoveryPage, "## Salvage corrupt data")
	for _, node := range nodeNames {
		s.on(node, p.command("systemctl stop"))
	}
	s.on("node1", "sudo rm -r /var/lib/deucalion/{snapshots-raft,raft/wal,pushed-config}")

	require.Contains(t, s.on("node1", "echo yes | "+p.command("deucalion recover")), "lost")
	s.on("node1", "sudo systemctl start deucalion")
	s.await("deucalion peers", "no_configuration")
	s.awaitValue("sum(count_over_time(history[30d]))", historyDays, "node1")
	s.run(p.command("config push"))
	s.awaitIntact("node1")
}

// TestPageClone makes a copy of node1 a cluster of its own, which must not run the original's jobs.
func TestPageClone(t *testing.T) {
	s := newCluster(t, "clone")
	s.awaitIntact(nodeNames...)
	s.on("node1", "sudo systemctl stop deucalion")
	s.run(`ssh clone 'cat >deucalion.deb && sudo apt-get install -y ./deucalion.deb' <deucalion.deb`,
		"ssh -n node1 sudo tar -c -C / etc/deucalion var/lib/deucalion | ssh clone sudo tar -x -C /")
	s.on("node1", "sudo systemctl start deucalion")

	p := s.procedure(nodesPage, "## Clone a cluster")
	s.on("clone", p.command("keygen")+" | sudo tee /etc/deucalion/cluster.key >/dev/null",
		"sudo sed -i 's/peer=node./peer=clone/; s/--config.source=cluster/"+p.command("--config.source")+"/' "+p.command("deucalion.args"),
		"sudo rm -r /var/lib/deucalion/"+p.command("pushed-config"),
		"echo 'global: {external_labels: {cluster: staging}}' | sudo tee /etc/deucalion/prometheus.yml",
		"echo yes | "+p.command("deucalion recover"), "sudo systemctl start deucalion")
	const curl = "curl -K operator/curlrc -sS --connect-to node1:9090:clone:9090 https://node1:9090/api/v1/"
	s.await(curl+"query -d 'query=sum(count_over_time(history[30d]))'", `,"12"]`)
	config := s.run(curl + "status/config")
	require.Contains(t, config, "staging")
	require.NotContains(t, config, "job_name")
	s.awaitIntact(nodeNames...)
}
