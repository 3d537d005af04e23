// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package simnet

import (
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// window bounds the bytes on their way in one direction, as TCP's buffers do.
const window = 4 << 20

// packet is what one Write has sent.
type packet struct {
	data []byte
	due  time.Time
}

// end is one end of a connection. Net.mu protects all that changes.
type end struct {
	host        *Host
	local, addr netip.AddrPort
	peer        *end
	moved       *sync.Cond // something may be possible that was not

	in     []packet // what the peer has sent
	size   int      // bytes of in
	last   time.Time
	ended  bool // the peer sends no more
	closed bool // this end is closed
	broken bool

	readBy, writeBy time.Time
}

func newEnd(h *Host, local, remote netip.AddrPort) *end {
	return &end{host: h, local: local, addr: remote, moved: sync.NewCond(&h.net.mu)}
}

func (e *end) flow() Flow { return Flow{e.host.name, e.peer.host.name} }

// wakeAfter looks again later.
func (e *end) wakeAfter(d time.Duration) {
	time.AfterFunc(max(d, 0), func() {
		e.host.net.mu.Lock()
		defer e.host.net.mu.Unlock()
		e.moved.Broadcast()
	})
}

// breakLocked ends both ends, as a reset does.
func (e *end) breakLocked() {
	for _, x := range []*end{e, e.peer} {
		x.broken = true
		delete(x.host.net.ends, x)
		x.moved.Broadcast()
	}
}

func (e *end) fail(op string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: e.LocalAddr(), Addr: e.RemoteAddr(), Err: err}
}

func (e *end) Read(p []byte) (int, error) {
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
		case !e.readBy.IsZero() && !now.Before(e.readBy):
			return 0, e.fail("read", os.ErrDeadlineExceeded)
		case len(p) == 0:
			return 0, nil
		case n.cuts[e.peer.flow()]: // Cut wakes
		case len(e.in) > 0 && !now.Before(e.in[0].due):
			return e.takeLocked(p), nil
		case len(e.in) == 0 && e.ended && !now.Before(e.last):
			return 0, io.EOF
		}
		e.moved.Wait()
	}
}

func (e *end) takeLocked(p []byte) int {
	k := copy(p, e.in[0].data)
	if e.in[0].data = e.in[0].data[k:]; len(e.in[0].data) == 0 {
		e.in = e.in[1:]
	}
	e.size -= k
	e.peer.moved.Broadcast()
	return k
}

// Write implements net.Conn. It returns at once unless too much is on its way.
func (e *end) Write(p []byte) (int, error) {
	n := e.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		switch {
		case e.closed:
			return 0, e.fail("write", net.ErrClosed)
		case e.broken:
			return 0, e.fail("write", syscall.ECONNRESET)
		case !e.writeBy.IsZero() && !time.Now().Before(e.writeBy):
			return 0, e.fail("write", os.ErrDeadlineExceeded)
		case e.peer.closed: // which its host answers with a reset, and that has a way to go
			time.AfterFunc(n.lagLocked(e.flow())+n.lagLocked(e.peer.flow()), func() {
				n.mu.Lock()
				defer n.mu.Unlock()
				e.breakLocked()
			})
			return len(p), nil
		case e.peer.size < window:
			e.peer.sendLocked(append([]byte(nil), p...))
			return len(p), nil
		}
		e.moved.Wait()
	}
}

// sendLocked puts data on its way to e, behind all that is.
func (e *end) sendLocked(data []byte) {
	lag := e.host.net.lagLocked(e.peer.flow())
	if at := time.Now().Add(lag); at.After(e.last) {
		e.last = at
	}
	if len(data) > 0 {
		e.in, e.size = append(e.in, packet{data, e.last}), e.size+len(data)
	}
	e.wakeAfter(time.Until(e.last))
}

func (e *end) Close() error {
	n := e.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if e.closed {
		return e.fail("close", net.ErrClosed)
	}
	e.closed = true
	delete(n.ends, e)
	e.peer.ended = true
	e.peer.sendLocked(nil)
	e.moved.Broadcast()
	return nil
}

func (e *end) LocalAddr() net.Addr { return net.TCPAddrFromAddrPort(e.local) }

func (e *end) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(e.addr) }

func (e *end) SetDeadline(t time.Time) error { return e.setDeadline(t, &e.readBy, &e.writeBy) }

func (e *end) SetReadDeadline(t time.Time) error { return e.setDeadline(t, &e.readBy) }

func (e *end) SetWriteDeadline(t time.Time) error { return e.setDeadline(t, &e.writeBy) }

func (e *end) setDeadline(t time.Time, of ...*time.Time) error {
	n := e.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if e.closed {
		return e.fail("set", net.ErrClosed)
	}
	for _, d := range of {
		*d = t
	}
	e.moved.Broadcast()
	if !t.IsZero() {
		e.wakeAfter(time.Until(t))
	}
	return nil
}
