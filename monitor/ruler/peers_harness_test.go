// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/agreed"
	"github.com/deucaliondb/deucalion/internal/health"
	"github.com/deucaliondb/deucalion/monitor/internal/testnode"
)

// fakeCluster connects rulers in memory. All nodes are voters.
type fakeCluster struct {
	mu        sync.Mutex // Protects the fields below and those of the nodes.
	nodes     []*fakePeer
	term      uint64
	agreement *testnode.Agreement
	changed   chan struct{}
}

// fakePeer implements Peers and Cluster for one node. It never starts a term by itself.
type fakePeer struct {
	cluster     *fakeCluster
	id          string
	down, stale bool
	attributes  map[string]func() any
	checks      map[health.Reason]health.Check
	handler     http.Handler
}

func newFakeCluster(ids ...string) *fakeCluster {
	c := &fakeCluster{term: 1, agreement: testnode.NewAgreement(ids...), changed: make(chan struct{})}
	for _, id := range ids {
		c.nodes = append(c.nodes, &fakePeer{
			cluster: c, id: id, attributes: map[string]func() any{}, checks: map[health.Reason]health.Check{},
		})
	}
	return c
}

// update runs change and then wakes the callers of MembersChanged.
func (c *fakeCluster) update(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
	close(c.changed)
	c.changed = make(chan struct{})
}

func (p *fakePeer) ID() string                           { return p.id }
func (*fakePeer) WhileLeading(func(context.Context))     {}
func (*fakePeer) ConfirmLeader(context.Context) error    { return nil }
func (p *fakePeer) HandlePeers(_ string, h http.Handler) { p.handler = h }

func (p *fakePeer) AddHealthCheck(reason health.Reason, check health.Check) { p.checks[reason] = check }

func (p *fakePeer) PublishAttribute(name string, value func() any) {
	p.cluster.update(func() { p.attributes[name] = value })
}

func (p *fakePeer) Agreement() *agreed.Registry { return p.cluster.agreement.Registry(p.id) }

func (p *fakePeer) setRulesHash(hash string) {
	p.Agreement().Set(agreed.Rules, agreed.Hashes{agreed.Whole: hash})
	p.cluster.agreement.Sync(nil)
}

func (p *fakePeer) CurrentTerm() uint64 {
	p.cluster.mu.Lock()
	defer p.cluster.mu.Unlock()
	return p.cluster.term
}

func (p *fakePeer) MembersChanged() <-chan struct{} {
	p.cluster.mu.Lock()
	defer p.cluster.mu.Unlock()
	return p.cluster.changed
}

func (p *fakePeer) Voters() (ids []string) {
	for _, n := range p.cluster.nodes {
		ids = append(ids, n.id)
	}
	return ids
}

func (p *fakePeer) Members() (members []cluster.Member) {
	p.cluster.mu.Lock()
	defer p.cluster.mu.Unlock()
	for _, n := range p.cluster.nodes {
		m := cluster.Member{ID: n.id, Stale: n.stale, Told: map[string]json.RawMessage{}}
		for name, value := range n.attributes {
			if b, _ := json.Marshal(value()); string(b) != "null" {
				m.Told[name] = b
			}
		}
		if !n.down {
			members = append(members, m)
		}
	}
	return members
}

func (p *fakePeer) AskPeer(ctx context.Context, id, method, uri string, _ http.Header, body io.Reader) (*http.Response, error) {
	w := httptest.NewRecorder()
	p.cluster.nodes[slices.Index(p.Voters(), id)].handler.ServeHTTP(w, httptest.NewRequestWithContext(ctx, method, uri, body))
	return w.Result(), nil
}
