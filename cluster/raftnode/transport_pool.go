// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"maps"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// poolCleaner is a raft.StreamLayer that empties the connection pool when it connects to a new
// target while an earlier one no longer exists.
//
// Workaround for a leak in hashicorp/raft: a pooled connection is closed only when an RPC on it
// fails, so each former address of a node keeps up to maxPool sockets with buffers of 256 KiB.
//
// Cost: after a node has moved or has been replaced, all Raft connections of this node are opened
// again. Test: TestConnectionsToFormerAddressesAreClosed.
type poolCleaner struct {
	raft.StreamLayer
	address   addressProvider
	emptyPool func()

	mu     sync.Mutex // Protects dialed.
	dialed map[raft.ServerAddress]bool
}

// newNetworkTransport returns a transport that resolves node IDs with address and has a poolCleaner.
func newNetworkTransport(address addressProvider, c raft.NetworkTransportConfig) *raft.NetworkTransport {
	cleaner := &poolCleaner{StreamLayer: c.Stream, address: address, dialed: map[raft.ServerAddress]bool{}}
	c.Stream, c.ServerAddressProvider = cleaner, address
	t := raft.NewNetworkTransportWithConfig(&c)
	cleaner.emptyPool = t.CloseStreams
	return t
}

// Dial implements raft.StreamLayer.
func (p *poolCleaner) Dial(target raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	conn, err := p.StreamLayer.Dial(target, timeout)
	if err == nil && p.record(target) {
		p.emptyPool()
	}
	return conn, err
}

// record adds a target. If it is new, record drops the outdated targets and reports whether there
// were any.
func (p *poolCleaner) record(target raft.ServerAddress) (outdated bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dialed[target] {
		return false
	}
	before := len(p.dialed)
	maps.DeleteFunc(p.dialed, func(old raft.ServerAddress, _ bool) bool {
		id, addr := SplitTarget(old)
		return p.address(id) != addr
	})
	outdated = len(p.dialed) < before
	p.dialed[target] = true
	return outdated
}
