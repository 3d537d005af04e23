// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package testnode

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// Network connects fake nodes in memory. The first node is the leader. Safe for concurrent use.
type Network struct {
	Peers []*Peer

	mu  sync.Mutex         // Protects cut, and the attributes of the peers.
	cut map[link]time.Time // When each link was cut.
}

type link struct{ from, to string }

// Peer fakes the components of a cluster.Node through which a node sees and calls the other nodes. A
// test embeds it, and adds or overrides the methods that it needs.
type Peer struct {
	network    *Network
	id         string
	mux        http.ServeMux
	attributes map[string]func() any
}

// NewNetwork returns a network in which the nodes with the given IDs all reach each other.
func NewNetwork(ids ...string) *Network {
	n := &Network{cut: map[link]time.Time{}}
	for _, id := range ids {
		n.Peers = append(n.Peers, &Peer{network: n, id: id, attributes: map[string]func() any{}})
	}
	return n
}

// Cut makes node to unreachable from node from. The opposite direction keeps working.
func (n *Network) Cut(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cut[link{from, to}].IsZero() {
		n.cut[link{from, to}] = time.Now()
	}
}

// Repair undoes all calls of Cut.
func (n *Network) Repair() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cut)
}

func (n *Network) reaches(from, to string) bool { return n.cutAt(from, to).IsZero() }

func (n *Network) cutAt(from, to string) time.Time {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cut[link{from, to}]
}

// ID returns the ID of the node.
func (p *Peer) ID() string { return p.id }

// Leader returns the first node of the network.
func (p *Peer) Leader() (string, bool) { return p.network.Peers[0].id, true }

// LastReachedLeader returns when the link to the leader was cut, or else the current time.
func (p *Peer) LastReachedLeader() time.Time {
	leader, _ := p.Leader()
	return cmp.Or(p.network.cutAt(p.id, leader), time.Now())
}

// Ready returns nil.
func (*Peer) Ready() error { return nil }

// Machines reports that all nodes share a machine.
func (*Peer) Machines() (map[string]string, bool) { return nil, false }

// SharedAddresses reports that no address is on several machines.
func (*Peer) SharedAddresses() []netip.Addr { return nil }

// MembersChanged returns a channel that is closed at the next whole second, when a real node would
// look for changes.
func (*Peer) MembersChanged() <-chan struct{} {
	changed := make(chan struct{})
	time.AfterFunc(timeutil.Until(time.Second), func() { close(changed) })
	return changed
}

// PublishAttribute publishes an attribute of the node, or replaces it. A nil value hides it.
func (p *Peer) PublishAttribute(name string, value func() any) {
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	p.attributes[name] = value
}

// Members returns the nodes with their current attributes. It reports a node behind a cut link
// through a third node, and omits it if there is none.
func (p *Peer) Members() (members []cluster.Member) {
	n := p.network
	for _, other := range n.Peers {
		m := cluster.Member{ID: other.id, Told: other.encodeAttributes(), Stale: !n.reaches(p.id, other.id)}
		for _, relay := range n.Peers {
			if m.Stale && n.reaches(p.id, relay.id) && n.reaches(relay.id, other.id) {
				m.Relay = relay.id
			}
		}
		if !m.Stale || m.Relay != "" {
			members = append(members, m)
		}
	}
	return members
}

func (p *Peer) encodeAttributes() map[string]json.RawMessage {
	p.network.mu.Lock()
	attributes := maps.Clone(p.attributes)
	p.network.mu.Unlock()
	encoded := map[string]json.RawMessage{}
	for name, value := range attributes {
		if b, _ := json.Marshal(value()); string(b) != "null" {
			encoded[name] = b
		}
	}
	return encoded
}

// HandlePeers registers a handler for AskPeer.
func (p *Peer) HandlePeers(pattern string, h http.Handler) { p.mux.Handle(pattern, h) }

// AskPeer calls a handler of node id. Over a cut link, it waits until ctx is done.
func (p *Peer) AskPeer(ctx context.Context, id, method, uri string, _ http.Header, body io.Reader) (*http.Response, error) {
	n := p.network
	if !n.reaches(p.id, id) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	to := n.Peers[slices.IndexFunc(n.Peers, func(other *Peer) bool { return other.id == id })]
	w := httptest.NewRecorder()
	to.mux.ServeHTTP(w, httptest.NewRequestWithContext(ctx, method, uri, body))
	return w.Result(), nil
}
