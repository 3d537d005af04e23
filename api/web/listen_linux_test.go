// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package web

import (
	"net"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestConnectionsInheritKeepAlive(t *testing.T) {
	l, err := listenConfig().Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	require.NoError(t, err)
	defer client.Close()
	conn, err := l.Accept()
	require.NoError(t, err)
	defer conn.Close()
	file, err := conn.(*net.TCPConn).File()
	require.NoError(t, err)
	defer file.Close()
	option := func(level, name int) int {
		value, err := syscall.GetsockoptInt(int(file.Fd()), level, name)
		require.NoError(t, err)
		return value
	}
	require.Equal(t, 1, option(syscall.SOL_SOCKET, syscall.SO_KEEPALIVE))
	require.Equal(t, keepAliveSeconds, option(syscall.IPPROTO_TCP, syscall.TCP_KEEPIDLE))
	require.Equal(t, keepAliveSeconds, option(syscall.IPPROTO_TCP, syscall.TCP_KEEPINTVL))
}
