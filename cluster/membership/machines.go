// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package membership

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"os"
	"slices"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// This file separates the machines that share an advertised host, as they do behind NAT.
//
// A loopback ID changes with every reboot, so it cannot name a machine. Different IDs only prove
// that two nodes are on different machines if both nodes run at the same time. The leader records
// that proof as a tag for each node, which stays valid while the node is down.

// LoopbackID identifies the loopback interface of this process, which is what localhost refers to:
// one network namespace of one running kernel. It returns "" if that is unknown.
func LoopbackID() string {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	namespace, err := os.Readlink("/proc/self/ns/net")
	if err != nil {
		return ""
	}
	sum := sha256.Sum256(append(boot, namespace...))
	return hex.EncodeToString(sum[:8])
}

// tagMachines is the leader task that updates raftnode.MachineTags.
func (m *Manager) tagMachines(ctx context.Context) error {
	have, _, _ := raftnode.MachineTags.Get(m.fsm) // Undecodable tags are replaced.
	hosts, others := m.network.Hosts(), m.raft.OtherMembers()
	desired := func(reports map[string]peers.Report) map[string]string {
		loopbacks := map[string]string{m.id: m.loopback}
		for id, r := range reports {
			loopbacks[id] = protocol.LoopbackAttr.Get(r).Or("")
		}
		return retag(have, hosts, loopbacks)
	}
	if maps.Equal(desired(m.peers.Fresh(others)), have) {
		return nil
	}
	// A cached report may predate a reboot.
	want := desired(m.peers.Poll(ctx, others...))
	if maps.Equal(want, have) {
		return nil
	}
	m.logger.Info("Updating the machines that share an advertised host", "hosts", hosts, "tags", want)
	var changes kv.Changes
	raftnode.MachineTags.Set(&changes, want)
	return m.requests.PutAsLeader(ctx, changes)
}

// retag returns the tags of the members in hosts. Running nodes on one host get the same tag if and
// only if they have the same loopback ID. Tags are kept where possible, so that a machine keeps
// those of its nodes that are down.
func retag(have, hosts, loopbacks map[string]string) map[string]string {
	type onHost struct{ host, id string }
	want, nodesOf := map[string]string{}, map[onHost][]string{}
	var machines []onHost
	for _, id := range slices.Sorted(maps.Keys(hosts)) {
		want[id] = have[id]
		m := onHost{hosts[id], loopbacks[id]}
		if m.id != "" {
			if nodesOf[m] == nil {
				machines = append(machines, m)
			}
			nodesOf[m] = append(nodesOf[m], id)
		}
	}
	taken := map[onHost]bool{}
	for _, m := range machines {
		var free []string
		for _, id := range nodesOf[m] {
			if !taken[onHost{m.host, have[id]}] {
				free = append(free, have[id])
			}
		}
		if free == nil {
			free = []string{gossip.RandomID(4)}
		}
		tag := slices.Max(free) // The empty tag comes last, because every new node has it.
		taken[onHost{m.host, tag}] = true
		for _, id := range nodesOf[m] {
			want[id] = tag
		}
	}
	maps.DeleteFunc(want, func(_, tag string) bool { return tag == "" })
	return want
}
