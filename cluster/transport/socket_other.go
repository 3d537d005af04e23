// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package transport

import "net"

// socketOf does not support TCP on this system, so only the deadlines of each protocol detect a
// dead connection.
func socketOf(c net.Conn) (Socket, bool) {
	s, ok := c.(Socket)
	return s, ok
}
