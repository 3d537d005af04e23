// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"errors"
	"net"
	"syscall"
)

// These are the defaults of package net.
const (
	keepAliveSeconds = 15
	keepAliveProbes  = 9
)

// listenConfig makes new connections cheap. They inherit TCP keep-alive from the listener, which
// saves four system calls each. Multipath TCP is off, because its listener also slows down the
// plain TCP connections to which its clients fall back.
func listenConfig() *net.ListenConfig {
	c := &net.ListenConfig{KeepAlive: -1, Control: func(_, _ string, socket syscall.RawConn) error {
		var optionErr error
		err := socket.Control(func(fd uintptr) {
			optionErr = errors.Join(
				syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_KEEPALIVE, 1),
				syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_KEEPIDLE, keepAliveSeconds),
				syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_KEEPINTVL, keepAliveSeconds),
				syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_KEEPCNT, keepAliveProbes),
			)
		})
		return errors.Join(err, optionErr)
	}}
	c.SetMultipathTCP(false)
	return c
}
