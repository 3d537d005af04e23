// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"net"
	"time"

	"github.com/deucaliondb/deucalion/cluster/transport"
)

// DialerConfig says how this node connects to others. The fields come from cluster.Config.
type DialerConfig struct {
	Credentials     func(id string) (*transport.Credentials, error)
	Network         transport.Network
	ElectionTimeout time.Duration
}

// OpenDialer returns an RPC client for the questions that a node asks before it starts. It opens no
// port, so that nodes which start together never wait for each other's answers.
func OpenDialer(cfg DialerConfig, self transport.Identity) (_ *transport.RPC, release func(), _ error) {
	credentials, err := cfg.Credentials(self.Node)
	if err != nil {
		return nil, nil, err
	}
	t, err := transport.Open(transport.Config{
		ID: self.Node, Network: dialOnly{cfg.Network}, Credentials: credentials,
		Refused: func(net.Addr, error) {}, ElectionTimeout: cfg.ElectionTimeout,
	})
	if err != nil {
		return nil, nil, err
	}
	calls := transport.NewRPC(t, self, wireErrors())
	return calls, func() {
		calls.Close()
		_ = t.Close() // Only returns the error of the listener.
	}, nil
}

type dialOnly struct{ transport.Network }

func (dialOnly) Listen(string) (net.Listener, error) { return closedListener{}, nil }

type closedListener struct{}

func (closedListener) Accept() (net.Conn, error) { return nil, net.ErrClosed }
func (closedListener) Close() error              { return nil }
func (closedListener) Addr() net.Addr            { return &net.TCPAddr{} }
