// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// proxy sits in front of a node's cluster port and injects network faults. It distinguishes RPC
// connections from Raft connections by the ALPN protocol in the TLS ClientHello.
type proxy struct {
	host   *simnet.Host
	ln     net.Listener
	target atomic.Pointer[string]
	wg     sync.WaitGroup

	limit atomic.Int64 // RPC connections are closed after this many response bytes. 0 means no limit.
	cuts  atomic.Int64 // The number of connections closed because of limit.

	dropRaftResponses atomic.Bool // Drop all Raft responses after the handshake.
	droppedResponses  atomic.Int64
	rejectRaft        atomic.Bool // Reject new Raft connections.

	mu     sync.Mutex // Protects the fields below.
	closed bool
	conns  map[net.Conn]struct{}
}

func newProxy(t *sim) *proxy {
	host := t.net.Host("proxy", "127.0.0.1")
	ln, err := host.Listen("127.0.0.1:0")
	require.NoError(t, err)
	p := &proxy{host: host, ln: ln, conns: make(map[net.Conn]struct{})}
	p.wg.Go(p.accept)
	t.Cleanup(p.close)
	return p
}

func (p *proxy) forwardTo(addr string) { p.target.Store(&addr) }

func (p *proxy) accept() {
	for {
		c, err := p.ln.Accept()
		if err != nil {
			return
		}
		p.wg.Go(func() { p.serve(c) })
	}
}

func (p *proxy) serve(c net.Conn) {
	defer c.Close()
	to := p.target.Load()
	if to == nil {
		return
	}
	first := make([]byte, 4096)
	n, err := c.Read(first)
	if err != nil {
		return
	}
	calls := bytes.Contains(first[:n], []byte(transport.HTTP))
	if bytes.Contains(first[:n], []byte(transport.Raft)) && p.rejectRaft.Load() {
		return
	}
	s, err := p.host.Dial(context.Background(), *to)
	if err != nil {
		return
	}
	defer s.Close()
	if !p.track(c, s) {
		return
	}
	defer p.untrack(c, s)
	if _, err := s.Write(first[:n]); err != nil {
		return
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		_, _ = io.Copy(s, c)
		_ = s.Close()
	})
	p.copyResponses(c, s, calls)
	_, _ = c.Close(), s.Close()
}

// acceptRecordBytes is the size of the TLS record with the single byte by which a listener accepts
// a peer.
const acceptRecordBytes = 5 + 1 + 1 + 16

// copyResponses copies from the node s to its client c, and injects the configured faults.
func (p *proxy) copyResponses(c io.Writer, s io.Reader, rpc bool) {
	var total int64
	buf := make([]byte, 4096)
	for in := false; ; {
		n, err := s.Read(buf)
		if err != nil {
			return
		}
		if !rpc && in && p.dropRaftResponses.Load() {
			p.droppedResponses.Add(1)
			return
		}
		in = in || n == acceptRecordBytes
		total += int64(n)
		if _, err := c.Write(buf[:n]); err != nil {
			return
		}
		if limit := p.limit.Load(); rpc && limit > 0 && total > limit {
			p.cuts.Add(1)
			return
		}
	}
}

func (p *proxy) track(cs ...net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range cs {
		p.conns[c] = struct{}{}
	}
	return !p.closed
}

func (p *proxy) untrack(cs ...net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range cs {
		delete(p.conns, c)
	}
}

// block closes all connections to the node and rejects new ones until forwardTo is called.
func (p *proxy) block() {
	p.target.Store(nil)
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		_ = c.Close()
	}
}

func (p *proxy) close() {
	_ = p.ln.Close()
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.block()
	p.wg.Wait()
}
