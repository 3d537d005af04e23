// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package runbook_test

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestStartWithOneNode(t *testing.T) {
	s := newSite(t)
	alone := s.clusterWithHistory(1)[0]
	s.kill(alone)
	s.start(alone)
	s.requireSamples(alone)

	ownPeer, started := s.newMachine(), time.Now()
	s.configure(ownPeer, adminAPI, keepAYear, ownPeer.peer())
	s.start(ownPeer)
	require.GreaterOrEqual(t, time.Since(started), 3*time.Second, "the wait on a loopback address")
	clear(s.want)
	s.writeHistory(ownPeer)
	s.requireSamples(ownPeer)
}

func TestAddNodes(t *testing.T) {
	s := newSite(t)
	page := section(t, nodesPage, "add-a-node")
	first, second, third := s.clusterWithHistory(1)[0], s.newMachine(), s.newMachine()
	s.join(first, second, third)
	s.requireIntact(first, second, third)
	_, err := s.try(page.command("peers", first.url(), "--timeout=2s")...)
	require.ErrorContains(t, err, "retention")

	// The new nodes are a quorum, but their defaults do not count even while the first node is down.
	s.stop(first)
	s.write(second)
	time.Sleep(voteDelay)
	s.requireSamples(second, third)

	s.configure(first, adminAPI, keepAYear, second.peer(), third.peer(), "--cluster.bootstrap-expect=3")
	s.start(first)
	for _, n := range []*node{second, third} {
		s.restart(n, adminAPI, keepAYear, first.peer(), "--cluster.bootstrap-expect=3")
	}
	s.run(page.command("peers", first.url())...)
	s.requireSamples(first, second, third)
}

func TestAddNodesToMigratedPrometheus(t *testing.T) {
	s := newSite(t)
	first, second, third := s.newMachine(), s.newMachine(), s.newMachine()
	s.writePrometheusDir(first.Dir)
	s.configure(first, keepAYear)
	s.start(first)
	s.join(first, second, third) // The migration may still be running.
	s.awaitSamples(s.want, first)
	s.requireIntact(first, second, third)
}

func TestAddresses(t *testing.T) {
	s := newSite(t)
	first, moved, hidden := s.clusterWithHistory(1)[0], s.newMachine(), s.newMachine()
	s.join(first, moved)
	public := s.forward(hidden.clusterAddr)
	s.configure(hidden, first.peer(), "--cluster.advertise-address="+public)
	s.start(hidden)
	s.awaitVoters(first, moved, hidden)

	moved.clusterAddr = s.freeAddress()
	s.restart(moved, first.peer())
	s.requireIntact(first, moved, hidden)
	peers := s.run("peers", first.url())
	require.Contains(t, peers, moved.clusterAddr)
	require.Contains(t, peers, public)
}

// forward returns an address whose connections are forwarded to target, as by a NAT gateway.
func (s *site) forward(target string) string {
	l, err := net.Listen("tcp", s.freeAddress())
	require.NoError(s, err)
	s.Cleanup(func() { require.NoError(s, l.Close()) })
	relay := func(to, from net.Conn) {
		defer to.Close()
		_, _ = io.Copy(to, from)
	}
	go func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			out, err := net.DialTimeout("tcp", target, timeout)
			if err != nil {
				_ = in.Close()
				continue
			}
			go relay(in, out)
			go relay(out, in)
		}
	}()
	return l.Addr().String()
}

// removal returns the command that asks via to remove n.
func (s *site) removal(via, n *node) []string {
	return section(s.T, nodesPage, "remove-a-node").command("remove-peer", via.url(), "--id="+n.Name)
}

// TestReplaceNodes replaces every machine. The defaults take effect only if the removal of the last
// one is forced, and that can be undone.
func TestReplaceNodes(t *testing.T) {
	s := newSite(t)
	nodes := s.clusterWithHistory(3)
	replace := func(i int, force bool) string {
		added := s.newMachine()
		s.join(nodes[0], added)
		s.awaitVoters(append(nodes, added)...)
		command := s.removal(nodes[0], nodes[i])
		if force {
			_, err := s.try(command...)
			require.ErrorContains(t, err, "last voter with the values in effect of storage.tsdb.retention.time")
			s.requireSamples(added)
			command = append(command, "--force")
		}
		out := s.run(command...)
		s.destroy(nodes[i])
		nodes[i] = added
		return out
	}
	replace(2, false)
	replace(1, false)
	s.requireIntact(nodes...)

	require.Contains(t, replace(0, true), "retention", "remove-peer names the settings that change")
	s.awaitSamples(s.within(defaultRetention), nodes...)
	for _, n := range nodes[1:] {
		s.restart(n, keepAYear, nodes[0].peer())
	}
	s.awaitSamples(s.want, nodes...)
}

func TestRemoveNode(t *testing.T) {
	s := newSite(t)
	first, running, stopped := s.clusterWithHistory(1)[0], s.newMachine(), s.newMachine()
	s.join(first, running, stopped)
	s.awaitVoters(first, running, stopped)

	s.stop(stopped)
	_, err := s.try(s.removal(first, running)...)
	require.ErrorContains(t, err, "quorum")
	s.run(s.removal(first, stopped)...)
	s.awaitVoters(first, running)
	s.write(running)
	s.requireSamples(first, running)

	s.destroy(stopped)
	s.join(first, stopped)
	s.requireIntact(first, running, stopped)
}

func TestScaleDown(t *testing.T) {
	s := newSite(t)
	nodes := s.clusterWithHistory(3)
	for len(nodes) > 1 {
		leader := s.awaitVoters(nodes...)
		nodes = without(nodes, leader)
		s.run(s.removal(nodes[0], leader)...)
		s.stop(leader)
		s.write(nodes[0])
	}
	s.kill(nodes...)
	s.start(nodes...)
	s.requireIntact(nodes...)
}

func TestTransferLeadership(t *testing.T) {
	s := newSite(t)
	page := section(t, nodesPage, "transfer-leadership")
	nodes := s.clusterWithHistory(3)
	old := s.awaitVoters(nodes...)
	s.run(page.command("transfer-leader", old.url())...)
	require.NotEqual(t, old.Name, s.awaitVoters(nodes...).Name)
	s.write(old)

	s.run(page.command("transfer-leader", old.url(), "--id="+old.Name)...)
	require.Equal(t, old.Name, s.awaitVoters(nodes...).Name)
	s.stop(old)
	others := without(nodes, old)
	s.write(others[0])
	s.requireSamples(others...)
}
