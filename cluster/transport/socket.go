// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

// The code in socket*.go detects and cleans up connections whose data does not reach the peer.

import "net"

// Socket is a connection that can tell whether the peer's kernel acknowledges its data.
type Socket interface {
	net.Conn
	SetLinger(seconds int) error
	// Delivery returns the number of bytes that the peer has acknowledged, and whether further data
	// is overdue because TCP has retransmitted it repeatedly. It fails if the connection is closed.
	Delivery() (acked uint64, overdue bool, err error)
}
