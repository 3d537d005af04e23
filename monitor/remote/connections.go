// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"net"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
)

// A client certificate is checked only during the TLS handshake, so after its expiry old connections
// keep working while new ones are rejected. A probe on an old connection therefore proves nothing
// about a rejection on a connection that has never worked.

// connTrace records the connection of one request.
type connTrace struct {
	info atomic.Pointer[httptrace.GotConnInfo]
}

func (c *connTrace) attach(ctx context.Context) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(info httptrace.GotConnInfo) { c.info.Store(&info) },
	})
}

func (c *connTrace) get() httptrace.GotConnInfo {
	if info := c.info.Load(); info != nil {
		return *info
	}
	return httptrace.GotConnInfo{}
}

// maxAcceptedConns bounds acceptedConns. A forgotten connection only costs a retry.
const maxAcceptedConns = 128

// acceptedConns holds the connections on which an endpoint has accepted a request. GotConnInfo.Reused
// is no substitute, because it is also set for a connection that went into the pool unused. The zero
// value is ready to use. Safe for concurrent use.
type acceptedConns struct {
	mu    sync.Mutex
	conns map[net.Conn]bool
}

func (a *acceptedConns) add(c *connTrace) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.conns == nil || len(a.conns) >= maxAcceptedConns {
		a.conns = map[net.Conn]bool{}
	}
	a.conns[c.get().Conn] = true
}

func (a *acceptedConns) contains(c *connTrace) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.conns[c.get().Conn]
}
