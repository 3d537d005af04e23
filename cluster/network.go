// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"sync/atomic"

	"github.com/deucaliondb/deucalion/cluster/files"
	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/raftnet"
	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/internal/coordination/kv"
)

// Address returns the advertised address of this node. Other nodes dial it and may list it as a
// peer.
func (n *Node) Address() string { return n.network.advertised.Current() }

// Calls returns the client and server for RPCs between nodes. Handlers must be added before Start.
func (n *Node) Calls() *wire.RPC { return n.network.calls }

// HandlePeers registers h for the requests that other nodes send with AskPeer. The pattern has the
// syntax of http.ServeMux. Only cluster members can reach h, which sees the path and the query that
// were passed to AskPeer.
func (n *Node) HandlePeers(pattern string, h http.Handler) { n.network.calls.HandleHTTP(pattern, h) }

// AskPeer sends an HTTP request to a handler that node id registered with HandlePeers. See
// wire.RPC.Do.
func (n *Node) AskPeer(ctx context.Context, id, method, uri string, header http.Header, body io.Reader) (*http.Response, error) {
	return n.network.calls.Do(ctx, id, method, uri, header, body)
}

// ServeFiles lets other nodes fetch files of the given kind; see package files. It must be called
// before Start.
func (n *Node) ServeFiles(name string, k files.Kind) { n.fileKinds[name] = k }

// RecentlyFetched reports whether another node is fetching the given set of files, or did so
// recently.
func (n *Node) RecentlyFetched(kind, id string) bool { return n.fileServer.InUse(kind, id) }

// Machines maps the ID of each member, including unreachable ones, to the machine that it runs on.
// Nodes that advertise the same host or a loopback address share a machine, unless they are known to
// have different loopback interfaces, as behind NAT. many reports whether the cluster spans more
// than one machine or ever did.
func (n *Node) Machines() (machines map[string]string, many bool) {
	machines, many = n.network.machines()
	return machines, many || n.fsm.Settings().ManyMachines
}

// network holds this node's connections to other nodes and resolves node IDs to addresses.
type network struct {
	id    string // The ID of this node.
	raft  *raftHandle
	state kv.Reader

	// Set by Node.listen.
	listener   *wire.Transport
	advertised *gossip.Advertised
	calls      *wire.RPC

	// gossip is set by Node.Start. It is atomic because Raft starts first and resolves addresses.
	gossip atomic.Pointer[gossip.Gossip]
}

// liveMembers returns the nodes that gossip considers alive, including this one, sorted by ID.
func (nw *network) liveMembers() []gossip.Member { return nw.gossip.Load().Members() }

// member returns the last known gossip metadata of node id, and whether gossip considers the node
// alive.
func (nw *network) member(id string) (m gossip.Member, alive bool) {
	return nw.gossip.Load().Member(id)
}

// testDial opens and closes a new connection to node id.
func (nw *network) testDial(ctx context.Context, id string) error {
	conn, err := nw.listener.Dial(ctx, wire.HTTP, id, nw.address(id))
	if err == nil {
		_ = conn.Close()
	}
	return err
}

// address returns the current address of node id, or "" if it is unknown. Gossip takes precedence
// over the Raft configuration: nodes may restart with new addresses, and the configuration is then
// outdated exactly when there is no leader that could correct it.
func (nw *network) address(id string) string {
	if id == nw.id {
		return nw.listener.Self()
	}
	if g := nw.gossip.Load(); g != nil {
		if addr := g.Address(id); addr != "" {
			return addr
		}
	}
	for _, s := range nw.raft.servers() {
		if string(s.ID) == id {
			_, addr := raftnet.SplitTarget(s.Address) // uniqueAddress may have added a prefix.
			return addr
		}
	}
	return ""
}

// explain puts the problem with this node's own address, if there is one, before the reason why
// the node is not ready.
func (nw *network) explain(reason string) string {
	if err := nw.advertised.Err(); err != nil {
		return err.Error() + "; " + reason
	}
	return reason
}

// machines is like Node.Machines, but many only describes the current configuration.
func (nw *network) machines() (machines map[string]string, many bool) {
	machines = nw.hosts()
	tags, _, _ := machineTags.Get(nw.state) // Without tags, the hosts decide.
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

// hosts maps the ID of each member to the host that it advertises.
func (nw *network) hosts() map[string]string {
	hosts := map[string]string{}
	for _, id := range nw.raft.memberIDs() {
		address := nw.address(id)
		if id == nw.id {
			address = nw.advertised.Current()
		}
		hosts[id] = gossip.Host(address)
	}
	return hosts
}
