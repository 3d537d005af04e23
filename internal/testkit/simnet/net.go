// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package simnet is a network in memory for tests: TCP connections between hosts, with delays, cuts and kills.
//
// It is made for testing/synctest. There a whole cluster lives in simulated time, and an hour of it takes seconds. So
// nothing here waits for a mutex while time must pass: all waiting is on sync.Cond, which a bubble knows.
package simnet

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"
)

// Flow is one direction between two hosts.
type Flow struct{ From, To string }

// Net is a network. Goroutine-safe.
type Net struct {
	delay, jitter time.Duration

	mu        sync.Mutex // protects the following, and what conns and listeners have
	rng       *rand.Rand
	cuts      map[Flow]bool
	refuse    bool // what is cut breaks, else it hangs
	slow      map[Flow]time.Duration
	listeners map[netip.AddrPort]*listener
	ends      map[*end]struct{}
	port      uint16
}

// New returns a network whose packets take delay and up to jitter more. delay must not be 0: time would stand still.
func New(seed uint64, delay, jitter time.Duration) *Net {
	return &Net{
		delay: delay, jitter: jitter, rng: rand.New(rand.NewPCG(seed, 0)), cuts: make(map[Flow]bool),
		listeners: make(map[netip.AddrPort]*listener), ends: make(map[*end]struct{}), port: 10_000,
	}
}

// Host is what a process on a machine has of the network. It implements wire.Network.
type Host struct {
	net  *Net
	name string
	ip   netip.Addr
	dead bool // protected by Net.mu
}

// Host returns the machine called name at ip. Several may have one ip: then their ports differ.
func (n *Net) Host(name, ip string) *Host {
	return &Host{net: n, name: name, ip: netip.MustParseAddr(ip)}
}

// Cut replaces all cuts. Connections that are cut hang, or with refuse break at once.
func (n *Net) Cut(refuse bool, flows ...Flow) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.refuse = refuse
	clear(n.cuts)
	for _, f := range flows {
		n.cuts[f] = true
	}
	for e := range n.ends {
		if refuse && (n.cuts[e.flow()] || n.cuts[e.peer.flow()]) {
			e.breakLocked()
		}
		e.moved.Broadcast()
	}
}

// Slow replaces all delays that some directions have beside that of the network.
func (n *Net) Slow(delays map[Flow]time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.slow = delays
}

// Kill ends all connections and listeners of h for good, as the end of its process does. The next process has a Host of its own.
func (h *Host) Kill() {
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()
	h.dead = true
	for _, l := range n.listeners {
		if l.host == h {
			l.closeLocked()
		}
	}
	for e := range n.ends {
		if e.host == h {
			e.breakLocked()
		}
	}
}

// lagLocked is how long the next packet takes.
func (n *Net) lagLocked(f Flow) time.Duration {
	lag := n.delay + n.slow[f]
	if n.jitter == 0 {
		return lag
	}
	return lag + time.Duration(n.rng.Int64N(int64(n.jitter)))
}

func (h *Host) Listen(address string) (net.Listener, error) {
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()
	a, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	if a.Port() == 0 {
		n.port++
		a = netip.AddrPortFrom(a.Addr(), n.port)
	}
	if a.Addr() != h.ip || h.dead {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: syscall.EADDRNOTAVAIL}
	}
	if n.listeners[a] != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: syscall.EADDRINUSE}
	}
	l := &listener{host: h, addr: a}
	l.come = sync.NewCond(&n.mu)
	n.listeners[a] = l
	return l, nil
}

func (h *Host) Dial(ctx context.Context, address string) (net.Conn, error) {
	a, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	n := h.net
	fail := func(err error) (net.Conn, error) { return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err} }
	for again := time.Second; ; again *= 2 {
		n.mu.Lock()
		l := n.listeners[a]
		to := ""
		if l != nil {
			to = l.host.name
		}
		there, back := Flow{h.name, to}, Flow{to, h.name}
		lag := n.lagLocked(there) + n.lagLocked(back)
		cut, refuse, dead := n.cuts[there] || n.cuts[back], n.refuse, h.dead
		n.mu.Unlock()
		select { // a handshake needs both directions
		case <-ctx.Done():
			return fail(ctx.Err())
		case <-time.After(lag):
		}
		switch {
		case dead:
			return fail(syscall.ENETDOWN)
		case cut && !refuse: // TCP sends the first packet again after a second, then after two
			select {
			case <-ctx.Done():
			case <-time.After(again):
			}
			continue
		case cut || l == nil:
			return fail(syscall.ECONNREFUSED)
		}
		c, err := n.connect(h, l)
		if err != nil {
			return fail(err)
		}
		return c, nil
	}
}

func (n *Net) connect(from *Host, l *listener) (net.Conn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if l.closed || from.dead {
		return nil, syscall.ECONNREFUSED
	}
	n.port++
	here := netip.AddrPortFrom(from.ip, n.port)
	a, b := newEnd(from, here, l.addr), newEnd(l.host, l.addr, here)
	a.peer, b.peer = b, a
	n.ends[a], n.ends[b] = struct{}{}, struct{}{}
	l.waiting = append(l.waiting, b)
	l.come.Signal()
	return a, nil
}

type listener struct {
	host *Host
	addr netip.AddrPort
	come *sync.Cond

	closed  bool
	waiting []*end
}

func (l *listener) Accept() (net.Conn, error) {
	l.host.net.mu.Lock()
	defer l.host.net.mu.Unlock()
	for len(l.waiting) == 0 && !l.closed {
		l.come.Wait()
	}
	if l.closed {
		return nil, net.ErrClosed
	}
	c := l.waiting[0]
	l.waiting = l.waiting[1:]
	return c, nil
}

func (l *listener) Close() error {
	l.host.net.mu.Lock()
	defer l.host.net.mu.Unlock()
	if l.closed {
		return net.ErrClosed
	}
	l.closeLocked()
	return nil
}

func (l *listener) closeLocked() {
	l.closed = true
	delete(l.host.net.listeners, l.addr)
	for _, e := range l.waiting {
		e.breakLocked()
	}
	l.come.Broadcast()
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }
