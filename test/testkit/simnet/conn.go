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

// overdueAfter is how long Linux takes on a LAN to retransmit a packet twice.
const overdueAfter = 800 * time.Millisecond

// packet is the data of one Write call.
type packet struct {
	data []byte
	size int // of the whole write, which data is the unread rest of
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
	forgotten  bool // See Net.Forget.
	abort      bool // Close resets the connection.

	sent, acked uint64    // bytes written, and those among them that the peer's host has acknowledged
	stalled     time.Time // since when acked cannot advance, or zero
	jam         int       // size of the write that exceeded the flow's packet limit, or 0

	readDeadline, writeDeadline time.Time
}

func newEndpoint(h *Host, local, remote netip.AddrPort) *endpoint {
	return &endpoint{host: h, local: local, addr: remote, cond: sync.NewCond(&h.net.mu)}
}

func (e *endpoint) flow() Flow { return Flow{e.host.name, e.peer.host.name} }

// severedLocked reports whether the network drops the packets of e or their acknowledgments.
func (e *endpoint) severedLocked() bool {
	n := e.host.net
	return e.forgotten || n.cuts[e.flow()] || n.cuts[e.peer.flow()] || slices.Contains(n.firewall, e.opened)
}

// updateDeliveryLocked acknowledges all data unless the network drops it. unacked tells whether
// some data is still on its way.
func (e *endpoint) updateDeliveryLocked(unacked bool) {
	switch {
	case !e.severedLocked() && !e.host.net.tooLargeLocked(e.flow(), e.jam):
		e.acked, e.stalled, e.jam = e.sent, time.Time{}, 0
	case unacked && e.stalled.IsZero():
		e.stalled = time.Now()
	}
}

// Delivery reports what TCP_INFO does on Linux: the bytes that the peer's host has acknowledged, and
// whether further data has been retransmitted repeatedly. A peer that does not read causes no
// retransmissions.
func (e *endpoint) Delivery() (acked uint64, overdue bool, err error) {
	e.host.net.mu.Lock()
	defer e.host.net.mu.Unlock()
	if e.closed {
		return 0, false, e.fail("getsockopt", net.ErrClosed)
	}
	return e.acked - min(e.queuedLocked(), e.acked), !e.broken && !e.stalled.IsZero() && time.Since(e.stalled) >= overdueAfter, nil
}

// queuedLocked returns the bytes of e that a working link has yet to carry because of its bandwidth.
func (e *endpoint) queuedLocked() (bytes uint64) {
	if e.host.net.rates[e.flow()] == 0 || !e.stalled.IsZero() {
		return 0
	}
	for _, p := range e.peer.inbox {
		if time.Now().Before(p.due) {
			bytes += uint64(p.size)
		}
	}
	return bytes
}

// SetLinger is like that of net.TCPConn: after 0, Close discards the data in flight and sends a
// reset.
func (e *endpoint) SetLinger(seconds int) error {
	e.host.net.mu.Lock()
	defer e.host.net.mu.Unlock()
	e.abort = seconds == 0
	return nil
}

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
		case now.Before(e.host.resumes):
		case n.cuts[e.peer.flow()]: // Wait until Cut restores the flow.
		case e.forgotten, slices.Contains(n.firewall, e.opened):
		case len(e.inbox) > 0 && e.peer.jam > 0 && n.tooLargeLocked(e.peer.flow(), e.inbox[0].size):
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
		case e.peer.closed && e.severedLocked():
			e.sent += uint64(len(p))
			e.updateDeliveryLocked(true)
			return len(p), nil
		case e.peer.closed: // The peer's host responds with a reset, which arrives after a round trip.
			time.AfterFunc(n.latencyLocked(e.flow())+n.latencyLocked(e.peer.flow()), func() {
				n.mu.Lock()
				defer n.mu.Unlock()
				e.resetLocked()
			})
			return len(p), nil
		case e.peer.size < window:
			e.peer.sendLocked(append([]byte(nil), p...))
			e.sent += uint64(len(p))
			if n.tooLargeLocked(e.flow(), len(p)) {
				e.jam = len(p)
			}
			e.updateDeliveryLocked(true)
			return len(p), nil
		}
		e.cond.Wait()
	}
}

// sendLocked schedules data for delivery to e, after all data already in flight.
func (e *endpoint) sendLocked(data []byte) {
	latency := e.host.net.latencyLocked(e.peer.flow()) + max(0, time.Until(e.peer.host.resumes))
	if at := time.Now().Add(latency); at.After(e.lastDue) {
		e.lastDue = at
	}
	if rate := e.host.net.rates[e.peer.flow()]; rate > 0 {
		e.lastDue = e.lastDue.Add(time.Duration(len(data)) * time.Second / time.Duration(rate))
	}
	if len(data) > 0 {
		e.inbox, e.size = append(e.inbox, packet{data, len(data), e.lastDue}), e.size+len(data)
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
	switch {
	case !e.abort:
		e.peer.peerClosed = true
		e.peer.sendLocked(nil)
	case e.severedLocked(): // The reset is lost, so the peer finds out only by writing.
		e.peer.inbox, e.peer.size = nil, 0
		e.peer.cond.Broadcast()
	default:
		e.resetLocked()
	}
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
