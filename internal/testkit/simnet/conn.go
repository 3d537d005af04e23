// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package simnet

import (
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

// window limits the bytes in flight in one direction, like TCP's buffers.
const window = 4 << 20

// packet is the data of one Write call.
type packet struct {
	data []byte
	due  time.Time
}

// endpoint is one side of a connection. Net.mu protects its mutable fields.
type endpoint struct {
	host        *Host
	local, addr netip.AddrPort
	peer        *endpoint
	opened      Flow       // from the host that dialed to the host that accepted
	cond        *sync.Cond // signaled when a blocked Read or Write may be able to proceed

	inbox      []packet // packets sent by the peer and not yet read
	size       int      // total bytes in inbox
	lastDue    time.Time
	peerClosed bool // The peer has closed its side.
	closed     bool // This side is closed.
	broken     bool

	readDeadline, writeDeadline time.Time
}

func newEndpoint(h *Host, local, remote netip.AddrPort) *endpoint {
	return &endpoint{host: h, local: local, addr: remote, cond: sync.NewCond(&h.net.mu)}
}

func (e *endpoint) flow() Flow { return Flow{e.host.name, e.peer.host.name} }

// wakeAfter wakes blocked calls after d.
func (e *endpoint) wakeAfter(d time.Duration) {
	time.AfterFunc(max(d, 0), func() {
		e.host.net.mu.Lock()
		defer e.host.net.mu.Unlock()
		e.cond.Broadcast()
	})
}

// resetLocked breaks both sides of the connection, like a TCP reset.
func (e *endpoint) resetLocked() {
	for _, x := range []*endpoint{e, e.peer} {
		x.broken = true
		delete(x.host.net.endpoints, x)
		x.cond.Broadcast()
	}
}

func (e *endpoint) fail(op string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: e.LocalAddr(), Addr: e.RemoteAddr(), Err: err}
}

func (e *endpoint) Read(p []byte) (int, error) {
	n := e.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		now := time.Now()
		switch {
		case e.closed:
			return 0, e.fail("read", net.ErrClosed)
		case e.broken:
			return 0, e.fail("read", syscall.ECONNRESET)
		case !e.readDeadline.IsZero() && !now.Before(e.readDeadline):
			return 0, e.fail("read", os.ErrDeadlineExceeded)
		case len(p) == 0:
			return 0, nil
		case n.cuts[e.peer.flow()]: // Wait until Cut restores the flow.
		case slices.Contains(n.firewall, e.opened):
		case len(e.inbox) > 0 && !now.Before(e.inbox[0].due):
			return e.takeLocked(p), nil
		case len(e.inbox) == 0 && e.peerClosed && !now.Before(e.lastDue):
			return 0, io.EOF
		}
		e.cond.Wait()
	}
}

func (e *endpoint) takeLocked(p []byte) int {
	k := copy(p, e.inbox[0].data)
	if e.inbox[0].data = e.inbox[0].data[k:]; len(e.inbox[0].data) == 0 {
		e.inbox = e.inbox[1:]
	}
	e.size -= k
	e.peer.cond.Broadcast()
	return k
}

// Write implements net.Conn. It blocks only while the window is full.
func (e *endpoint) Write(p []byte) (int, error) {
	n := e.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		switch {
		case e.closed:
			return 0, e.fail("write", net.ErrClosed)
		case e.broken:
			return 0, e.fail("write", syscall.ECONNRESET)
		case !e.writeDeadline.IsZero() && !time.Now().Before(e.writeDeadline):
			return 0, e.fail("write", os.ErrDeadlineExceeded)
		case e.peer.closed: // The peer's host responds with a reset, which arrives after a round trip.
			time.AfterFunc(n.latencyLocked(e.flow())+n.latencyLocked(e.peer.flow()), func() {
				n.mu.Lock()
				defer n.mu.Unlock()
				e.resetLocked()
			})
			return len(p), nil
		case e.peer.size < window:
			e.peer.sendLocked(append([]byte(nil), p...))
			return len(p), nil
		}
		e.cond.Wait()
	}
}

// sendLocked schedules data for delivery to e, after all data already in flight.
func (e *endpoint) sendLocked(data []byte) {
	latency := e.host.net.latencyLocked(e.peer.flow())
	if at := time.Now().Add(latency); at.After(e.lastDue) {
		e.lastDue = at
	}
	if len(data) > 0 {
		e.inbox, e.size = append(e.inbox, packet{data, e.lastDue}), e.size+len(data)
	}
	e.wakeAfter(time.Until(e.lastDue))
}

func (e *endpoint) Close() error {
	n := e.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if e.closed {
		return e.fail("close", net.ErrClosed)
	}
	e.closed = true
	delete(n.endpoints, e)
	e.peer.peerClosed = true
	e.peer.sendLocked(nil)
	e.cond.Broadcast()
	return nil
}

func (e *endpoint) LocalAddr() net.Addr { return net.TCPAddrFromAddrPort(e.local) }

func (e *endpoint) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(e.addr) }

func (e *endpoint) SetDeadline(t time.Time) error {
	return e.setDeadline(t, &e.readDeadline, &e.writeDeadline)
}

func (e *endpoint) SetReadDeadline(t time.Time) error { return e.setDeadline(t, &e.readDeadline) }

func (e *endpoint) SetWriteDeadline(t time.Time) error { return e.setDeadline(t, &e.writeDeadline) }

func (e *endpoint) setDeadline(t time.Time, deadlines ...*time.Time) error {
	n := e.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if e.closed {
		return e.fail("set", net.ErrClosed)
	}
	for _, d := range deadlines {
		*d = t
	}
	e.cond.Broadcast()
	if !t.IsZero() {
		e.wakeAfter(time.Until(t))
	}
	return nil
}
