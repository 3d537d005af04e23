// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"net"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// loopback is a raft.StreamLayer that connects every target to one server.
type loopback struct {
	net.Listener
	server string
	dialed []net.Conn
}

func (l *loopback) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) {
	c, err := net.Dial("tcp", l.server)
	l.dialed = append(l.dialed, c)
	return c, err
}

func TestConnectionsToFormerAddressesAreClosed(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	server, err := raft.NewTCPTransportWithLogger("127.0.0.1:0", nil, 1, Timeout, hclog.NewNullLogger())
	require.NoError(t, err)
	defer server.Close()
	stream, addresses := &loopback{Listener: listener, server: string(server.LocalAddr())}, map[string]string{}
	client := newNetworkTransport(func(id string) string { return addresses[id] },
		raft.NetworkTransportConfig{Stream: stream, MaxPool: maxPool, Timeout: Timeout, Logger: hclog.NewNullLogger()})
	defer client.Close()
	defer client.CloseStreams()
	openAfterCall := func(id, address string) (open int) {
		addresses[id] = address
		go func() {
			rpc := <-server.Consumer()
			rpc.Respond(&raft.TimeoutNowResponse{}, nil)
		}()
		require.NoError(t, client.TimeoutNow(raft.ServerID(id), "", &raft.TimeoutNowRequest{}, &raft.TimeoutNowResponse{}))
		for _, c := range stream.dialed {
			if c.SetDeadline(time.Time{}) == nil {
				open++
			}
		}
		return open
	}
	require.Equal(t, 1, openAfterCall("n2", "a"))
	require.Equal(t, 2, openAfterCall("n3", "b"))
	require.Equal(t, 1, openAfterCall("n2", "moved"))
	require.Equal(t, 2, openAfterCall("n3", "b"))
	delete(addresses, "n3")
	require.Equal(t, 1, openAfterCall("n4", "c"))
}
