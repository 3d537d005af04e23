// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package simnet is an in-memory network for tests. It simulates TCP connections between hosts,
// with latency, partitions, firewalls, lost large packets and
// paused or killed processes.
//
// It is designed for testing/synctest, where an hour of a cluster's simulated time takes seconds.
// Simulated time does not advance while a goroutine waits for a mutex, so all long waits use
// sync.Cond, which synctest treats as durably blocking.
package simnet

import (
	"context"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"
)

// Flow is the traffic in one direction between two hosts.
type Flow struct{ From, To string }

// nobody owns an address that a host has moved away from.
const nobody = "(nobody)"

// Net is a simulated network. Safe for concurrent use.
type Net struct {
	delay, jitter time.Duration

	mu        sync.Mutex // protects the fields below and the state of all connections and listeners
	rng       *rand.Rand
	cuts      map[Flow]bool
	reset     bool   // Partitioned connections are reset instead of hanging.
	firewall  []Flow // Connections that are opened in these directions hang.
	slow      map[Flow]time.Duration
	rates     map[Flow]int // See SetBandwidth.
	limits    map[Flow]int // See SetPacketLimit.
	listeners map[netip.AddrPort]*listener
	owners    map[netip.AddrPort]string // The host that listened on each address last.
	endpoints map[*endpoint]struct{}
	port      uint16
}

// New returns a network in which packets take delay plus a random time of up to jitter. delay must
// not be 0, because simulated time would never advance.
func New(seed uint64, delay, jitter time.Duration) *Net {
	return &Net{
		delay: delay, jitter: jitter, rng: rand.New(rand.NewPCG(seed, 0)), cuts: make(map[Flow]bool),
		listeners: make(map[netip.AddrPort]*listener), endpoints: make(map[*endpoint]struct{}), port: 10_000,
		owners: make(map[netip.AddrPort]string),
	}
}

// Host is one process's access to the network. It implements transport.Network.
type Host struct {
	net  *Net
	name string
	ip   netip.Addr

	// Net.mu protects these fields and ip.
	dead    bool
	resumes time.Time // See Pause.
}

// Host returns a new host with the given name and IP address. Hosts may share an address if they
// use different ports.
func (n *Net) Host(name, ip string) *Host {
	return &Host{net: n, name: name, ip: netip.MustParseAddr(ip)}
}

// Cut blocks the given flows and unblocks all others. Affected connections hang, or are reset
// immediately if reset is true.
func (n *Net) Cut(reset bool, flows ...Flow) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.reset = reset
	clear(n.cuts)
	for _, f := range flows {
		n.cuts[f] = true
	}
	for e := range n.endpoints {
		if reset && (n.cuts[e.flow()] || n.cuts[e.peer.flow()]) {
			e.resetLocked()
		}
	}
	n.changedLocked()
}

// changedLocked applies a change of the network to all connections.
func (n *Net) changedLocked() {
	now := time.Now()
	for e := range n.endpoints {
		e.updateDeliveryLocked(e.peer.lastDue.After(now))
		e.cond.Broadcast()
	}
}

// Forget permanently drops all packets of the open connections that carry one of the flows, like a
// stateful firewall that has lost its table. New connections work.
func (n *Net) Forget(flows ...Flow) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for e := range n.endpoints {
		if slices.Contains(flows, e.flow()) {
			e.forgotten, e.peer.forgotten = true, true
		}
	}
	n.changedLocked()
}

// SetPacketLimit drops large packets in the given flows, like a path with a wrong MTU, replacing any
// earlier setting. A write of more than limit bytes blocks its connection until the limit is lifted.
func (n *Net) SetPacketLimit(limit int, flows ...Flow) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.limits = make(map[Flow]int)
	for _, f := range flows {
		n.limits[f] = limit
	}
	n.changedLocked()
}

func (n *Net) tooLargeLocked(f Flow, size int) bool {
	limit, ok := n.limits[f]
	return ok && size > limit
}

// SetFirewall drops all packets of the connections that From opens or has opened to To, replacing
// any earlier setting. Unlike with Cut, connections that To opens to From work in both directions.
func (n *Net) SetFirewall(blocked ...Flow) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.firewall = blocked
	n.changedLocked()
}

// SetLatency sets the additional latency of the given flows, replacing any earlier setting.
func (n *Net) SetLatency(delays map[Flow]time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.slow = delays
}

// SetBandwidth limits each connection in the given flows to a number of bytes per second, replacing
// any earlier setting.
func (n *Net) SetBandwidth(rates map[Flow]int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.rates = rates
}

// Kill permanently closes all connections and listeners of h, as if its process had been killed. A
// restarted process needs a new Host. Until then, its machine refuses connections, as far as it can
// be reached.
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
	for e := range n.endpoints {
		if e.host == h {
			e.resetLocked()
		}
	}
}

// Pause makes h look like a process that gets no CPU time for d: it reads nothing, and its writes
// leave only afterwards. Its machine still accepts connections and acknowledges data. A later call
// replaces d for all but the writes that have already been made.
func (h *Host) Pause(d time.Duration) {
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()
	h.resumes = time.Now().Add(d)
	time.AfterFunc(d, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		for e := range n.endpoints {
			if e.host == h {
				e.cond.Broadcast()
			}
		}
	})
}

// Move gives h another IP address. Its listeners move along, as if they were bound to a wildcard.
// Its connections die silently, and so do later attempts to connect to the old address.
func (h *Host) Move(ip string) {
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()
	h.ip = netip.MustParseAddr(ip)
	for _, l := range slices.Collect(maps.Values(n.listeners)) {
		if l.host == h {
			delete(n.listeners, l.addr)
			n.owners[l.addr] = nobody
			l.addr = netip.AddrPortFrom(h.ip, l.addr.Port())
			n.listeners[l.addr], n.owners[l.addr] = l, h.name
		}
	}
	for e := range n.endpoints {
		if e.host == h {
			e.forgotten, e.peer.forgotten = true, true
		}
	}
	n.changedLocked()
}

// latencyLocked returns the latency of the next packet in f.
func (n *Net) latencyLocked(f Flow) time.Duration {
	latency := n.delay + n.slow[f]
	if n.jitter == 0 {
		return latency
	}
	return latency + time.Duration(n.rng.Int64N(int64(n.jitter)))
}

// Listen implements transport.Network. Port 0 selects an unused port.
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
	l.cond = sync.NewCond(&n.mu)
	n.listeners[a], n.owners[a] = l, h.name
	return l, nil
}

// Dial implements transport.Network.
func (h *Host) Dial(ctx context.Context, address string) (net.Conn, error) {
	a, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	n := h.net
	fail := func(err error) (net.Conn, error) { return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err} }
	for backoff := time.Second; ; backoff *= 2 {
		n.mu.Lock()
		l, to := n.listeners[a], n.owners[a]
		there, back := Flow{h.name, to}, Flow{to, h.name}
		latency := n.latencyLocked(there) + n.latencyLocked(back)
		cut, reset, dead := n.cuts[there] || n.cuts[back], n.reset, h.dead
		dropped := cut && !reset || slices.Contains(n.firewall, there) || to == nobody
		n.mu.Unlock()
		select { // The handshake takes a round trip.
		case <-ctx.Done():
			return fail(ctx.Err())
		case <-time.After(latency):
		}
		switch {
		case dead:
			return fail(syscall.ENETDOWN)
		case dropped: // Like TCP, retransmit the SYN with exponential backoff.
			select {
			case <-ctx.Done():
			case <-time.After(backoff):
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
	a, b := newEndpoint(from, here, l.addr), newEndpoint(l.host, l.addr, here)
	a.peer, b.peer = b, a
	a.opened, b.opened = a.flow(), a.flow()
	n.endpoints[a], n.endpoints[b] = struct{}{}, struct{}{}
	l.waiting = append(l.waiting, b)
	l.cond.Signal()
	return a, nil
}

type listener struct {
	host *Host
	addr netip.AddrPort
	cond *sync.Cond

	closed  bool
	waiting []*endpoint
}

func (l *listener) Accept() (net.Conn, error) {
	l.host.net.mu.Lock()
	defer l.host.net.mu.Unlock()
	for len(l.waiting) == 0 && !l.closed {
		l.cond.Wait()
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
		e.resetLocked()
	}
	l.cond.Broadcast()
}

func (l *listener) Addr() net.Addr {
	l.host.net.mu.Lock()
	defer l.host.net.mu.Unlock()
	return net.TCPAddrFromAddrPort(l.addr)
}
