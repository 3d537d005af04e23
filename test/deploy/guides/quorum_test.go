// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	nodesPage    = "how-to/nodes.md"
	recoveryPage = "how-to/recovery.md"
)

// withBackupDir replaces the bucket file in a command with a directory on the workstation.
func withBackupDir(command string) string {
	return strings.ReplaceAll(command, "backups.yml", "/var/backups/deucalion")
}

// TestPageQuorumReturns changes a job while two nodes are down, and then brings them back.
func TestPageQuorumReturns(t *testing.T) {
	s := newCluster(t)
	s.on("node2", "sudo systemctl stop deucalion")
	s.on("node3", "sudo systemctl stop deucalion")
	back := s.procedure(recoveryPage, "### Bring a node back")
	s.await(back.command("deucalion peers"), "leader unknown")
	s.run(back.command("journalctl"))

	change := s.procedure(recoveryPage, "### Change jobs or rules during the outage")
	s.run(`echo 'groups: [{name: urgent, interval: 1s, rules: [{record: urgent, expr: vector(7)}]}]' >operator/config/rules/urgent.yml`)
	s.run(change.command("--without-quorum"))
	s.await("curl -K operator/curlrc -sS https://node1:9090/api/v1/query -d query=urgent -d consistency=local", `,"7"]`)

	s.run(back.command("systemctl start"))
	s.await(back.command("curl"), "Deucalion Server is Ready.")
	s.on("node3", "sudo systemctl start deucalion")
	s.awaitValue("vector(1)", 1, nodeNames...)
	s.run(change.command("config push operator/config"))
	s.awaitIntact(nodeNames...)
	s.awaitValue("time() - timestamp(urgent) < bool 3", 1, nodeNames...)
}

// TestPageForcedRecovery loses node3 with its machine. node2 returns too late, with its old data.
func TestPageForcedRecovery(t *testing.T) {
	s := newCluster(t)
	s.awaitIntact(nodeNames...)
	s.powerOff("node3")
	p := s.procedure(recoveryPage, "### Permanent loss: forced recovery")
	s.on("node2", p.command("disable --now"))
	s.run(p.command("systemctl stop"))
	require.Contains(t, s.run("echo yes | "+p.command("deucalion recover")), "is now a single-node cluster")
	s.run(p.command("systemctl start"))
	s.await(p.command("/-/ready"), "Deucalion Server is Ready.")
	s.awaitIntact("node1") // It scrapes, so it has kept the pushed configuration.

	require.Contains(t, s.run(p.command("deucalion rebuild")), "/var/lib/deucalion/old-")
	s.provision("node3")
	replace := s.procedure(nodesPage, "## Replace a node")
	s.run(p.command("deucalion apply"), replace.command("--wait-for-agreement"))
	s.awaitIntact(nodeNames...)

	after := s.procedure(recoveryPage, "## After a recovery")
	require.Contains(t, s.run(after.command("deucalion digest")), "equal at log index")
	s.run(after.command("deucalion peers"), withBackupDir(after.command("deucalion backup")))
	leftovers := s.procedure(diskPage, "## What fills the disk")
	require.Contains(t, s.run(leftovers.command("sudo ls")), "before-recovery-")
}

// TestPageAllMachinesLost installs a new cluster from the old cluster directory, and restores a backup.
func TestPageAllMachinesLost(t *testing.T) {
	s := newCluster(t)
	s.run("deucalion backup --to=/var/backups/deucalion")
	s.powerOff(nodeNames...)
	for _, node := range nodeNames {
		s.provision(node)
	}
	p := s.procedure("how-to/backup.md", "## Restore")
	s.run(p.command("deucalion apply"), p.command("config push"), withBackupDir(p.command("deucalion restore")))
	s.awaitIntact(nodeNames...)
}

// TestPageMembership replaces a dead machine, and then exchanges a working node for one with a new
// name.
func TestPageMembership(t *testing.T) {
	s := newCluster(t, "node4")
	s.powerOff("node3")
	s.provision("node3")
	replace := s.procedure(nodesPage, "## Replace a node")
	s.run(replace.command("deucalion apply"), replace.command("--wait-for-agreement"))
	s.awaitIntact(nodeNames...)

	add := s.procedure(nodesPage, "## Add a node")
	s.run(add.command("deucalion init"), add.command("deucalion apply"), add.command("--wait-for-agreement"))
	s.awaitIntact("node1", "node2", "node3", "node4")
	s.awaitValue(`up{instance="node4:9090"}`, 1, "node4")

	transfer := s.procedure(nodesPage, "## Transfer leadership")
	require.Contains(t, s.run(transfer.command("transfer-leader --id")), "node2")
	remove := s.procedure(nodesPage, "## Remove a node")
	// Without the first steps, node3 would keep running with its old passwords.
	require.Contains(t, s.run("{\n"+remove.command("--remove")+"\n} 2>&1 || true"), "node node3 is a member of the cluster, but gets no files")
	s.run(remove.command("remove-peer"), remove.command("disable --now"), remove.command("--remove"))
	s.awaitIntact("node1", "node2", "node4")

	s.run(remove.command("init . node3"), remove.command("--no-start"), remove.command("deucalion rebuild"))
	s.awaitIntact("node1", "node2", "node3", "node4")
}
