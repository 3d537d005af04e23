// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// Network holds this node's connections to other nodes and resolves node IDs to addresses.
type Network struct {
	id     string // The ID of this node.
	raft   *Raft
	state  kv.Reader
	logger *slog.Logger

	listener   *transport.Transport
	advertised *gossip.Advertised
	calls      *transport.RPC
	peers      *peers.Table
	died       chan struct{} // Has a capacity of 1.

	// gossip is set by StartGossip. It is atomic because Raft starts first and resolves addresses.
	gossip atomic.Pointer[gossip.Gossip]
}

// Listener returns the transport of the cluster port.
func (nw *Network) Listener() *transport.Transport { return nw.listener }

// Advertised returns the address that other nodes dial.
func (nw *Network) Advertised() *gossip.Advertised { return nw.advertised }

// Calls returns the client and server for RPCs between nodes.
func (nw *Network) Calls() *transport.RPC { return nw.calls }

// Peers returns the member table.
func (nw *Network) Peers() *peers.Table { return nw.peers }

// Gossip returns nil until StartGossip has succeeded.
func (nw *Network) Gossip() *gossip.Gossip { return nw.gossip.Load() }

// DeadConnections signals to a single receiver that a peer's host has stopped acknowledging the packets
// of a connection.
func (nw *Network) DeadConnections() <-chan struct{} { return nw.died }

// LiveMembers returns the nodes that gossip considers alive, including this one, sorted by ID.
func (nw *Network) LiveMembers() []gossip.Member { return nw.gossip.Load().Members() }

// member returns the last known gossip metadata of node id, and whether gossip considers the node
// alive.
func (nw *Network) member(id string) (m gossip.Member, alive bool) {
	return nw.gossip.Load().Member(id)
}

// Alive reports whether member id is running, as far as this node knows.
func (nw *Network) Alive(id string) bool { return id == nw.id || nw.peers.Liveness(id).Alive() }

// testDial opens and closes a new connection to node id.
func (nw *Network) testDial(ctx context.Context, id string) error {
	conn, err := nw.listener.Dial(ctx, transport.HTTP, id, nw.Address(id))
	if err == nil {
		_ = conn.Close()
	}
	return err
}

// Address returns the current address of node id, or "" if it is unknown. Gossip takes precedence
// over the Raft configuration: nodes may restart with new addresses, and the configuration is then
// outdated exactly when there is no leader that could correct it.
func (nw *Network) Address(id string) string {
	if id == nw.id {
		return nw.listener.Self()
	}
	g := nw.gossip.Load()
	if g != nil {
		addr := g.Address(id)
		if addr != "" {
			return addr
		}
	}
	return nw.ConfiguredAddress(id)
}

// ConfiguredAddress returns the address of node id in the Raft configuration, or "" if it is not in it.
func (nw *Network) ConfiguredAddress(id string) string {
	for _, s := range nw.raft.Servers() {
		if string(s.ID) == id {
			_, addr := SplitTarget(s.Address) // Package membership may have added a prefix.
			return addr
		}
	}
	return ""
}

// Explain puts the problem with this node's own address, if there is one, before the reason why
// the node is not ready.
func (nw *Network) Explain(reason string) string {
	if err := nw.advertised.Err(); err != nil {
		return err.Error() + "; " + reason
	}
	return reason
}

// MachineTags maps node IDs to tags. Nodes share a machine if they have the same host and tag. The
// first machine of a host has the empty tag, which is not stored.
var MachineTags = kv.BindJSON[map[string]string](kv.MachineTags)

// Machines is like cluster.Roster.Machines, but many only describes the current configuration.
func (nw *Network) Machines() (machines map[string]string, many bool) {
	machines = nw.Hosts()
	tags, _, _ := MachineTags.Get(nw.state) // Without tags, the hosts decide.
	previous := ""
	for id, machine := range machines {
		if tags[id] != "" {
			machine += "/" + tags[id]
		}
		many = many || previous != "" && machine != "" && previous != machine
		machines[id], previous = machine, cmp.Or(machine, previous)
	}
	return machines, many
}

// Hosts maps the ID of each member to the host that it advertises.
func (nw *Network) Hosts() map[string]string {
	hosts := map[string]string{}
	for _, id := range nw.raft.MemberIDs() {
		address := nw.Address(id)
		if id == nw.id {
			address = nw.advertised.Current()
		}
		hosts[id] = gossip.Host(address)
	}
	return hosts
}
