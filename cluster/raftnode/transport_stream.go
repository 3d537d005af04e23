// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/transport"
)

// streamLayer implements raft.StreamLayer on top of a transport.Transport.
type streamLayer struct {
	net.Listener
	advertise net.Addr
	transport *transport.Transport
	transfers *slowTransfers
}

// Addr implements net.Listener. It returns the address that Raft advertises to peers.
func (s *streamLayer) Addr() net.Addr { return s.advertise }

// Dial implements raft.StreamLayer. The target must include the node ID; see Target.
func (s *streamLayer) Dial(target raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	id, addr := SplitTarget(target)
	if id == "" {
		return nil, errors.New("dial target has no node ID")
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn, err := s.transport.Dial(ctx, transport.Raft, id, addr)
	if err != nil {
		return nil, err
	}
	moved := func(steps uint64) { s.transfers.moved(raft.ServerID(id), steps) }
	return &progressConn{Conn: conn, timeout: timeout, moved: moved}, nil
}

// stringAddr is a net.Addr that may hold a host name.
type stringAddr string

func (stringAddr) Network() string { return "tcp" }

func (a stringAddr) String() string { return string(a) }

// addressProvider implements raft.ServerAddressProvider, so that Raft dials a node's current
// address instead of the one stored in the configuration.
type addressProvider func(id string) string

func (a addressProvider) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	addr := a(string(id))
	if addr == "" {
		return "", fmt.Errorf("address of node %s is unknown", id)
	}
	return Target(string(id), addr), nil
}

// Target returns the dial target "id@address". The connection handshake needs the ID.
func Target(id, address string) raft.ServerAddress { return raft.ServerAddress(id + "@" + address) }

// SplitTarget is the inverse of Target. If a has no ID, the returned id is empty.
func SplitTarget(a raft.ServerAddress) (id, addr string) {
	if i := strings.LastIndexByte(string(a), '@'); i >= 0 {
		return string(a[:i]), string(a[i+1:])
	}
	return "", string(a)
}
