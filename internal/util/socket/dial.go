// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package socket

import (
	"context"
	"net"
)

// DialFunc is the type of net.Dialer.DialContext.
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// DiscardOnClose returns a dialer whose connections discard overdue data when they are closed. The
// kernel would otherwise keep retransmitting the requests that have timed out during a network
// fault, and the server would get them all at once when the fault ends.
func DiscardOnClose(dial DialFunc) DialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		s, ok := Of(conn)
		if !ok {
			return conn, nil
		}
		return discardingConn{s}, nil
	}
}

type discardingConn struct{ Socket }

// Close resets only a connection with overdue data, because some servers log each reset.
func (c discardingConn) Close() error {
	_, overdue, err := c.Delivery()
	if err == nil && overdue {
		_ = c.SetLinger(0) // If this fails, the data is delivered late.
	}
	return c.Socket.Close()
}
