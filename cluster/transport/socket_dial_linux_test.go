// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

func connect(t *testing.T) (client Socket, server *net.TCPConn) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(t, err)
	defer l.Close()
	conn, err := DropAbandoned(new(net.Dialer).DialContext)(t.Context(), "tcp", l.Addr().String())
	require.NoError(t, err)
	server, err = l.AcceptTCP()
	require.NoError(t, err)
	t.Cleanup(func() { _ = server.Close() })
	require.NoError(t, server.SetDeadline(time.Now().Add(time.Minute)))
	return conn.(Socket), server
}

func TestCloseDeliversData(t *testing.T) {
	client, server := connect(t)
	_, err := io.WriteString(client, "request")
	require.NoError(t, err)
	require.NoError(t, client.Close())
	got, err := io.ReadAll(server)
	require.NoError(t, err)
	require.Equal(t, "request", string(got))
}

func TestCloseDiscardsOverdueData(t *testing.T) {
	client, server := connect(t)
	raw, err := server.SyscallConn()
	require.NoError(t, err)
	require.NoError(t, raw.Control(func(fd uintptr) {
		dropAll := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
		require.NoError(t, unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &dropAll))
	}))
	_, err = io.WriteString(client, "request")
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		_, overdue, _ := client.Delivery()
		return overdue
	}, 30*time.Second, 10*time.Millisecond)
	require.NoError(t, client.Close())

	require.NoError(t, raw.Control(func(fd uintptr) {
		require.NoError(t, unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0))
	}))
	require.NoError(t, server.SetKeepAlivePeriod(time.Second)) // The filter has dropped the reset too.
	got, err := io.ReadAll(server)
	require.Empty(t, got)
	require.ErrorIs(t, err, unix.ECONNRESET)
}
