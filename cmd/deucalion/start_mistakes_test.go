// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

// machinePair has the flags of a new cluster for two machines, of which each expects both.
type machinePair struct {
	dirs, addresses [2]string
}

func newMachinePair(t *testing.T) (m machinePair) {
	for i := range m.dirs {
		m.dirs[i], m.addresses[i] = t.TempDir(), fmt.Sprint("127.0.0.1:", freePort(t))
	}
	return m
}

func (m machinePair) member(t *testing.T, i int, flags ...string) *process {
	return launch(t, m.dirs[i], append(flags, "--cluster.bootstrap-expect=2", keyFlag(t), "--cluster.election-timeout=1s",
		"--cluster.listen-address="+m.addresses[i], "--cluster.peer="+m.addresses[0], "--cluster.peer="+m.addresses[1])...)
}

// try runs a single-node cluster once, and writes a sample to it.
func (m machinePair) try(t *testing.T, i int) {
	p := launch(t, m.dirs[i], fmt.Sprint("--node.id=trial", i))
	write(t, p.ready(t), "trial", float64(40+i))
	p.terminate(t)
}

func (p *process) terminate(t *testing.T) {
	t.Helper()
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
	require.Zero(t, p.exitCode(t), p.log)
}

func (p *process) requireRefusal(t *testing.T, cause string) {
	t.Helper()
	require.Equal(t, cli.ExitFailed, p.exitCode(t))
	require.Contains(t, p.log.String(), cause)
	require.NotContains(t, p.log.String(), "deucalion recover")
}

func TestMemberDoesNotStartWithoutItsFlags(t *testing.T) {
	t.Parallel()
	m := newMachinePair(t)
	nodes := []*process{m.member(t, 0, "--node.id=a"), m.member(t, 1, "--node.id=b")}
	for _, p := range nodes {
		p.ready(t)
	}
	// One has its members in a snapshot, and the other only in its log.
	nodes[0].terminate(t)
	require.NoError(t, nodes[1].cmd.Process.Kill())
	nodes[1].exitCode(t)
	for i, other := range []string{"b", "a"} {
		// The address at which the other member knows this node does not replace the key.
		p := launch(t, m.dirs[i], "--cluster.listen-address="+m.addresses[i])
		p.requireRefusal(t, "or add --cluster.insecure")
		p = launch(t, m.dirs[i])
		p.requireRefusal(t, "belongs to a cluster with "+other+", but was started without its cluster flags")
	}
}

// Another user of the machine can reach a loopback port, and can choose any flags.
func TestSingleNodeAdmitsNoOtherNode(t *testing.T) {
	t.Parallel()
	m := newMachinePair(t)
	first := launch(t, m.dirs[0], "--cluster.listen-address="+m.addresses[0])
	base := first.ready(t)

	keyless := launch(t, m.dirs[1], "--cluster.peer="+m.addresses[0])
	require.Equal(t, cli.ExitUsage, keyless.exitCode(t))
	require.Contains(t, keyless.log.String(), "deucalion keygen")

	insecure := launch(t, m.dirs[1], "--cluster.peer="+m.addresses[0], "--cluster.insecure")
	require.Eventually(t, func() bool {
		return strings.Contains(insecure.log.String(), "another key")
	}, time.Minute, 50*time.Millisecond, "%s", insecure.log)
	stdout, _, code := runCLI(t, "peers", "--url="+base)
	require.Equal(t, cli.ExitOK, code)
	require.Equal(t, 1, strings.Count(stdout, m.addresses[0]))
	require.NotContains(t, stdout, "follower")
}

func TestTrialRunsDoNotBecomeSeparateClusters(t *testing.T) {
	t.Parallel()
	m := newMachinePair(t)
	m.try(t, 0)
	m.try(t, 1)
	p := m.member(t, 0, "--node.id=node0")
	p.requireRefusal(t, "move the contents of the directory aside")
	require.NotContains(t, p.log.String(), "omit the flag")

	// With its old ID, the first node is a single node that grows.
	m.member(t, 0).ready(t)
	m.member(t, 1).requireRefusal(t, "the peer "+m.addresses[0]+" belongs to another cluster")
	m.dirs[1] = t.TempDir()
	_, text, err := get(m.member(t, 1).ready(t) + "/api/v1/query?query=trial")
	require.NoError(t, err)
	require.Contains(t, text, `"40"`)
}

func TestPeersSaysWhyNoClusterForms(t *testing.T) {
	t.Parallel()
	m := newMachinePair(t)
	p := m.member(t, 0, "--node.id=a", "--config.source=cluster")
	var stdout string
	require.Eventually(t, func() bool {
		address := listening.FindStringSubmatch(p.log.String())
		if address == nil {
			return false
		}
		stdout, _, _ = runCLI(t, "peers", "--url=http://"+address[1])
		return strings.Contains(stdout, "peer "+m.addresses[1]+" cannot be reached")
	}, time.Minute, 50*time.Millisecond)
	require.Contains(t, stdout, "warning: node a: not ready: ")
	require.Contains(t, stdout, "1 of 2 found (a)")
	require.NotContains(t, stdout, "config push")
}

func TestSeparateClustersDoNotAgree(t *testing.T) {
	t.Parallel()
	m := newMachinePair(t)
	m.try(t, 1)
	// The first node names no peer, and the second does not expect one, so both start.
	bases := []string{launch(t, m.dirs[0], keyFlag(t), "--cluster.listen-address="+m.addresses[0]).ready(t)}
	bases = append(bases, launch(t, m.dirs[1], keyFlag(t), "--cluster.peer="+m.addresses[0]).ready(t))
	for _, base := range bases {
		require.Eventually(t, func() bool {
			_, metrics, _ := get(base + "/metrics")
			return strings.Contains(metrics, `deucalion_node_degraded{reason="other_cluster"} 1`)
		}, time.Minute, 50*time.Millisecond)
		stdout, stderr, code := runCLI(t, "peers", "--url="+base, "--wait-for-agreement", "--timeout=0s")
		require.Equal(t, cli.ExitFailed, code)
		require.Contains(t, stdout, "degraded: other_cluster")
		require.Contains(t, stderr, "belongs to another cluster")
	}
}
