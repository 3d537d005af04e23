// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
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
	return &progressConn{Conn: conn, timeout: timeout}, nil
}

// progressConn extends the deadline of an RPC after each minBatchBytes that it has written. Raft sets
// one deadline for the whole request and then starts over, so a large entry would never cross a slow
// link.
type progressConn struct {
	net.Conn
	timeout  time.Duration
	deadline time.Time
	progress int // Bytes written since the deadline was set.
}

func (c *progressConn) SetDeadline(t time.Time) error {
	c.deadline, c.progress = t, 0
	return c.Conn.SetDeadline(t)
}

func (c *progressConn) Write(p []byte) (written int, err error) {
	for part := range slices.Chunk(p, minBatchBytes) {
		n, err := c.Conn.Write(part)
		written, c.progress = written+n, c.progress+n
		extended := time.Now().Add(c.timeout)
		if err == nil && c.progress >= minBatchBytes && extended.After(c.deadline) {
			err = c.SetDeadline(extended)
		}
		if err != nil {
			return written, err
		}
	}
	return written, nil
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
