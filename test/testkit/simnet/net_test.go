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

	"github.com/deucaliondb/deucalion/cluster/transport"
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

func TestFirewall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New(1, time.Millisecond, 0)
		a, b, ha, hb := pair(t, n)
		n.SetFirewall(Flow{"a", "b"})
		deliver := func(from, to net.Conn) error {
			_, err := io.WriteString(from, "x")
			require.NoError(t, err)
			require.NoError(t, to.SetReadDeadline(time.Now().Add(time.Second)))
			_, err = to.Read(make([]byte, 1))
			return err
		}
		require.ErrorIs(t, deliver(a, b), os.ErrDeadlineExceeded)
		require.ErrorIs(t, deliver(b, a), os.ErrDeadlineExceeded)

		lb, err := hb.Listen("127.0.1.2:1")
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err = ha.Dial(ctx, lb.Addr().String())
		require.ErrorIs(t, err, context.DeadlineExceeded)

		la, err := ha.Listen("127.0.1.1:1")
		require.NoError(t, err)
		out, err := hb.Dial(t.Context(), la.Addr().String())
		require.NoError(t, err)
		in, err := la.Accept()
		require.NoError(t, err)
		require.NoError(t, deliver(out, in))
		require.NoError(t, deliver(in, out))

		n.SetFirewall()
		require.NoError(t, deliver(a, b))
	})
}

// The simulation would otherwise run without the features that need a socket.
var _ transport.Socket = (*endpoint)(nil)
