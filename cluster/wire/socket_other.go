// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package wire

import "net"

// asSocket does not support TCP on this system, so only the deadlines of each protocol detect a
// dead connection.
func asSocket(c net.Conn) (socket, bool) {
	s, ok := c.(socket)
	return s, ok
}
