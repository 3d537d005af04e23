// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

var aToB = simnet.Flow{From: "a", To: "b"}

// pair is two transports with the IDs a and b.
type pair struct {
	a, b *Transport
	dead atomic.Int32 // Calls of Config.Dead.
}

func openPair(t *testing.T, network func(id string) Network) *pair {
	p := &pair{}
	open := func(id string) *Transport {
		credentials, err := InsecureCredentials(id)
		require.NoError(t, err)
		tr, err := Open(Config{
			Address: "127.0.0.1:0", ID: id, Network: network(id), Credentials: credentials,
			Refused: func(net.Addr, error) {}, Dead: func(net.Addr) { p.dead.Add(1) },
		})
		require.NoError(t, err)
		t.Cleanup(func() { _ = tr.Close() })
		return tr
	}
	p.a, p.b = open("a"), open("b")
	return p
}

func simulatePair(t *testing.T, f func(*testing.T, *simnet.Net, *pair)) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) })
		n := simnet.New(1, time.Millisecond, 0)
		f(t, n, openPair(t, func(id string) Network { return n.Host(id, "127.0.0.1") }))
	})
}

// connect returns both ends of a new connection from a to b.
func (p *pair) connect(t *testing.T, protocol Protocol) (client, server net.Conn) {
	client, err := p.a.Dial(t.Context(), protocol, "b", p.b.Addr().String())
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	server, err = p.b.Listener(protocol).Accept()
	require.NoError(t, err)
	return client, server
}

func deliver(t *testing.T, from, to net.Conn, size int) {
	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() {
		_, err := from.Write(make([]byte, size))
		assert.NoError(t, err)
	})
	_, err := io.ReadFull(to, make([]byte, size))
	require.NoError(t, err)
}

// A forgotten connection fails within two seconds, and so do the idle ones in the same pool.
func TestForgottenConnectionsAreClosed(t *testing.T) {
	simulatePair(t, func(t *testing.T, n *simnet.Net, p *pair) {
		used, _ := p.connect(t, Raft)
		pooled, _ := p.connect(t, Raft)
		n.Forget(aToB)
		start := time.Now()
		for _, c := range []net.Conn{used, pooled} {
			_, _ = c.Write([]byte("request"))
			_, err := c.Read(make([]byte, 1))
			require.Error(t, err)
		}
		require.Less(t, time.Since(start), 2*time.Second)
		require.EqualValues(t, 1, p.dead.Load())
	})
}

// If a large response vanishes, the client learns of it although it has nothing to send. A
// connection with small messages is not affected.
func TestLostLargePacketsCloseOneConnection(t *testing.T) {
	simulatePair(t, func(t *testing.T, n *simnet.Net, p *pair) {
		client, server := p.connect(t, HTTP)
		smallClient, smallServer := p.connect(t, HTTP)
		n.SetPacketLimit(1400, simnet.Flow{From: "b", To: "a"})
		start := time.Now()
		_, err := server.Write(make([]byte, 10_000))
		require.NoError(t, err)
		_, err = io.ReadFull(client, make([]byte, 10_000))
		require.ErrorIs(t, err, syscall.ECONNRESET)
		require.Less(t, time.Since(start), 2*time.Second)
		deliver(t, smallServer, smallClient, 100)
	})
}

// This test uses the kernel's TCP, with more data than its buffers hold.
func TestPausedPeerKeepsItsConnection(t *testing.T) {
	t.Parallel()
	p := openPair(t, func(string) Network { return TCP{} })
	client, server := p.connect(t, Raft)
	deliver(t, client, pausedConn{server, sync.OnceFunc(func() { time.Sleep(4 * time.Second) })}, 16<<20)
	require.Zero(t, p.dead.Load())
}

type pausedConn struct {
	net.Conn
	pause func()
}

func (c pausedConn) Read(p []byte) (int, error) {
	c.pause()
	return c.Conn.Read(p)
}

func TestShortOutageKeepsConnection(t *testing.T) {
	simulatePair(t, func(t *testing.T, n *simnet.Net, p *pair) {
		client, server := p.connect(t, Raft)
		for range 10 {
			n.Cut(false, aToB)
			time.AfterFunc(time.Second, func() { n.Cut(false) })
			deliver(t, client, server, 100)
		}
		require.Zero(t, p.dead.Load())
	})
}

// Proof of a crash depends on this error.
func TestDialOfClosedPortIsRefused(t *testing.T) {
	simulatePair(t, func(t *testing.T, n *simnet.Net, p *pair) {
		require.NoError(t, p.b.Close())
		_, err := p.a.Dial(t.Context(), Raft, "b", p.b.Addr().String())
		require.ErrorIs(t, err, syscall.ECONNREFUSED)
		n.Cut(false, aToB)
		_, err = p.a.Dial(t.Context(), Raft, "b", p.b.Addr().String())
		require.ErrorIs(t, err, context.DeadlineExceeded)
	})
}

// Thousands of concurrent requests to a distant peer cost few handshakes, also after the connection
// has died.
func TestRequestsShareConnection(t *testing.T) {
	simulatePair(t, func(t *testing.T, n *simnet.Net, p *pair) {
		n.SetLatency(map[simnet.Flow]time.Duration{aToB: 150 * time.Millisecond})
		newRPC := func(tr *Transport) *RPC {
			c := NewRPC(tr, Identity{tr.config.ID, func() string { return "" }, func(string) string { return p.b.Addr().String() }}, nil)
			t.Cleanup(c.Close)
			return c
		}
		client, server := newRPC(p.a), newRPC(p.b)
		slow := NewBinaryCall("slow")
		slow.Handle(server, 0, func(context.Context, []byte) ([]byte, error) {
			time.Sleep(2 * time.Second)
			return nil, nil
		})
		server.Serve()
		for range 2 {
			before := p.b.Connections()
			var calls sync.WaitGroup
			for range 2000 {
				calls.Go(func() {
					_, err := slow.Do(t.Context(), client, "b", nil)
					assert.NoError(t, err)
				})
				time.Sleep(time.Millisecond)
			}
			require.LessOrEqual(t, p.b.Connections()-before, 5) // HTTP/2 starts with 100 streams each.
			calls.Wait()

			n.Forget(aToB)
			start := time.Now()
			_, err := slow.Do(t.Context(), client, "b", nil)
			require.Error(t, err)
			require.Less(t, time.Since(start), 2*time.Second)
		}
	})
}

// Only a path that drops large packets fails the probe, not a slow or an absent peer.
func TestDropsLargePackets(t *testing.T) {
	simulatePair(t, func(t *testing.T, n *simnet.Net, p *pair) {
		packets := NewMemberlistTransport(p.b)
		defer packets.Shutdown()
		drops := func() bool { return p.a.DropsLargePackets(t.Context(), "b", p.b.Addr().String()) }
		require.False(t, drops(), "the peer does not read")
		<-packets.PacketCh()
		go func() { <-packets.PacketCh() }()
		start := time.Now()
		require.False(t, drops())
		require.Less(t, time.Since(start), time.Second)
		n.SetPacketLimit(8900, aToB)
		require.True(t, drops())
		n.Cut(false, aToB)
		require.False(t, drops())
	})
}
