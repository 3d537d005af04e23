// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"io"
	"net/http"
	"net/netip"

	"github.com/deucaliondb/deucalion/cluster/membership"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

// Address returns the advertised address of this node. Other nodes dial it and may list it as a
// peer.
func (n *Node) Address() string { return n.network.Advertised().Current() }

// Calls returns the client and server for RPCs between nodes. Handlers must be added before Start.
func (n *Node) Calls() *transport.RPC { return n.network.Calls() }

// HandlePeers registers h for the requests that other nodes send with AskPeer. The pattern has the
// syntax of http.ServeMux. Only cluster members can reach h, which sees the path and the query that
// were passed to AskPeer.
func (n *Node) HandlePeers(pattern string, h http.Handler) { n.network.Calls().HandleHTTP(pattern, h) }

// AskPeer sends an HTTP request to a handler that node id registered with HandlePeers. See
// transport.RPC.Do.
func (n *Node) AskPeer(ctx context.Context, id, method, uri string, header http.Header, body io.Reader) (*http.Response, error) {
	return n.network.Calls().Do(ctx, id, method, uri, header, body)
}

// Machines maps the ID of each member, including unreachable ones, to the machine that it runs on.
// Nodes that advertise the same host or a loopback address share a machine, unless they are known to
// have different loopback interfaces, as behind NAT. many reports whether the cluster spans more
// than one machine or ever did.
func (n *Node) Machines() (machines map[string]string, many bool) {
	machines, many = n.network.Machines()
	return machines, many || n.fsm.Settings().ManyMachines
}

// SharedAddresses returns the sorted IP addresses that several of the machines have on an interface,
// such as that of Docker's bridge. It does not change while a node is down.
func (n *Node) SharedAddresses() []netip.Addr { return n.membership.SharedAddresses() }

// PublishAttribute publishes the JSON encoding of value's result as a node attribute, which other
// nodes see within a second through Members and Reports. A nil result is not reported. The attribute
// is checked for changes once or twice a second, so value must be cheap and safe for concurrent use. A
// change of the result wakes all callers that wait on MembersChanged.
//
// Code in this module publishes through a typed attribute.Key instead of calling this method.
func (n *Node) PublishAttribute(name string, value func() any) {
	n.status.PublishAttribute(name, value)
}

// AttributesChanged publishes the attributes now, instead of at the next check. It does not block.
func (n *Node) AttributesChanged() { n.peers.NotifyChanged() }

// AddStatusField adds a field to this node's entry in /api/v1/cluster. Unlike an attribute, it is
// computed on request and is not polled by peers. A nil result is not reported.
//
// Code in this module publishes through a typed attribute.Field instead of calling this method.
func (n *Node) AddStatusField(name string, value func() any) {
	n.status.AddStatusField(name, value)
}

// Nodes returns the status of every member of the Raft configuration, in the order of the
// configuration. Before there is a configuration, it returns only this node. It polls the members
// concurrently for at most a second, and the results include their status fields.
func (n *Node) Nodes(ctx context.Context) []peers.Status { return n.status.PollMembers(ctx) }

// Removal is the result of removing a node from the cluster.
type Removal = membership.Removal

// RemovePeer removes node id from the Raft configuration and returns when the change is committed.
// It can be called on any node, and can shrink the cluster down to a single node. The node to
// remove may be up or down. If it is the leader, it transfers the leadership first. A removed node
// is added again only with an empty data directory. The default timeout is 10 s.
//
// The error wraps ErrRejected if id is the only voter, if the remaining voters would lack a quorum,
// or if none of them has a setting that is in effect. The other errors are ErrUnknownNode,
// ErrNoLeader and ErrStopped.
func (n *Node) RemovePeer(ctx context.Context, id string) (*Removal, error) {
	return n.membership.RemovePeer(ctx, id)
}

// ForceRemovePeer is like RemovePeer, but also removes the last voter that has a setting. The values
// of the remaining voters then take effect, even if they delete samples.
func (n *Node) ForceRemovePeer(ctx context.Context, id string) (*Removal, error) {
	return n.membership.ForceRemovePeer(ctx, id)
}

// SuspendPeer is like RemovePeer, but for a node that an orchestrator stops. The node is added again
// when it restarts, and its settings do not prevent the removal.
func (n *Node) SuspendPeer(ctx context.Context, id string) (*Removal, error) {
	return n.membership.SuspendPeer(ctx, id)
}

// ServeFiles lets other nodes fetch files of the given kind; see package transport. It must be called
// before Start.
func (n *Node) ServeFiles(name string, k transport.FileKind) { n.upkeep.ServeFiles(name, k) }

// RecentlyFetched reports whether another node is fetching the given set of files, or did so
// recently.
func (n *Node) RecentlyFetched(kind, id string) bool { return n.upkeep.RecentlyFetched(kind, id) }
