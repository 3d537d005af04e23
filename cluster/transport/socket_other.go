// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package transport

import "net"

// SocketOf does not support TCP on this system, so only the deadlines of each protocol detect a
// dead connection.
func SocketOf(c net.Conn) (Socket, bool) {
	s, ok := c.(Socket)
	return s, ok
}
