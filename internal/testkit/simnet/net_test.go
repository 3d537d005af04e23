// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package simnet

import (
	"context"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// pair connects two new hosts, and returns both sides of the connection and both hosts.
func pair(t *testing.T, n *Net) (a, b net.Conn, ha, hb *Host) {
	t.Helper()
	ha, hb = n.Host("a", "127.0.1.1"), n.Host("b", "127.0.1.2")
	ln, err := hb.Listen("127.0.1.2:0")
	require.NoError(t, err)
	a, err = ha.Dial(t.Context(), ln.Addr().String())
	require.NoError(t, err)
	b, err = ln.Accept()
	require.NoError(t, err)
	require.NoError(t, ln.Close())
	return a, b, ha, hb
}

func TestConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New(1, 10*time.Millisecond, 0)
		start := time.Now()
		a, b, _, _ := pair(t, n)
		require.Equal(t, 20*time.Millisecond, time.Since(start), "a handshake is a round trip")
		for _, s := range []string{"one ", "two"} {
			_, err := io.WriteString(a, s)
			require.NoError(t, err)
		}
		require.NoError(t, a.Close())
		all, err := io.ReadAll(b)
		require.NoError(t, err)
		require.Equal(t, "one two", string(all))
		require.Equal(t, 30*time.Millisecond, time.Since(start))
		_, err = b.Write([]byte("x"))
		require.NoError(t, err)
		time.Sleep(21 * time.Millisecond)
		_, err = b.Write([]byte("x"))
		require.ErrorIs(t, err, syscall.ECONNRESET)
	})
}

func TestCutsAndDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New(1, time.Millisecond, time.Millisecond)
		a, b, ha, hb := pair(t, n)
		n.Cut(false, Flow{"a", "b"})
		_, err := a.Write([]byte("x"))
		require.NoError(t, err)
		require.NoError(t, b.SetReadDeadline(time.Now().Add(time.Minute)))
		start := time.Now()
		_, err = b.Read(make([]byte, 1))
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		require.Equal(t, time.Minute, time.Since(start))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		ln, err := hb.Listen("127.0.1.2:7")
		require.NoError(t, err)
		defer ln.Close()
		_, err = ha.Dial(ctx, "127.0.1.2:7")
		require.ErrorIs(t, err, context.DeadlineExceeded)

		require.NoError(t, b.SetReadDeadline(time.Time{}))
		time.AfterFunc(time.Hour, func() { n.Cut(false) })
		_, err = b.Read(make([]byte, 1))
		require.NoError(t, err, "data sent during a partition must arrive after it heals")

		hb.Kill()
		_, err = a.Read(make([]byte, 1))
		require.ErrorIs(t, err, syscall.ECONNRESET)
		_, err = ha.Dial(t.Context(), "127.0.1.2:7")
		require.ErrorIs(t, err, syscall.ECONNREFUSED)
	})
}
