// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package transport is the network transport between nodes: it multiplexes Raft, gossip and RPCs
// over a single TCP port with mutual TLS.
//
// Every connection uses TLS 1.3, both sides present a certificate, and ALPN selects the Protocol.
// Because addresses get reused, the dialer then sends the ID of the node it wants to reach, and the
// listener accepts the connection or replies with an error. No protocol handler ever sees data from
// an unauthenticated peer.
//
// On top of these connections, nodes call each other (rpc*.go, longpoll.go, json.go) and transfer
// files (files*.go).
//
// # Authentication
//
// Credentials determine which peers are accepted. By default they come from a key that all nodes
// share (see KeyFileCredentials). Each node derives the same certificate authority from the key and
// signs its own certificate, so the key is the only secret to distribute. Operators can use their
// own certificates instead (see TLSFileCredentials). InsecureCredentials accepts any peer that
// speaks the protocol and is meant only for loopback and trusted networks.
//
// Credentials are reloaded for every connection, so they can be rotated without a restart.
//
// # Dead connections
//
// A connection on which TCP cannot deliver data is closed within 2 s at the default election
// timeout, whatever its protocol. See watchdog. It relies on Linux's record of the peer's
// acknowledgments, so behind a TCP proxy, or on other systems, a reconnect takes about 20 s.
//
// # Testing
//
// All I/O goes through the Network interface. With an in-memory Network, a whole cluster can run in
// a testing/synctest bubble.
package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"
)

// Protocol identifies the traffic that a connection carries.
type Protocol string

// The protocols on the cluster port. The values are ALPN protocol IDs.
const (
	Raft    Protocol = "deucalion-raft/1"
	HTTP    Protocol = "deucalion-http/1"    // RPCs; see RPC.
	Gossip  Protocol = "deucalion-gossip/1"  // memberlist's push/pull state sync.
	Packets Protocol = "deucalion-packets/1" // memberlist's packets; see MemberlistTransport.
)

var protocols = []Protocol{Raft, HTTP, Gossip, Packets}

// maxHandshakes limits the number of incoming connections that are still in the handshake.
const maxHandshakes = 128

// ErrRefused is returned by Dial when the peer rejects the connection during the handshake.
var ErrRefused = errors.New("connection refused")

// Network provides the raw connections of a Transport.
type Network interface {
	Listen(address string) (net.Listener, error)
	Dial(ctx context.Context, address string) (net.Conn, error)
}

// TCP is the Network of the operating system.
type TCP struct{}

// Listen implements Network.
func (TCP) Listen(address string) (net.Listener, error) { return net.Listen("tcp", address) }

// Dial implements Network.
func (TCP) Dial(ctx context.Context, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

// Config configures a Transport. All fields up to Refused are required.
type Config struct {
	Address     string // Listen address as host:port. Port 0 picks a free port.
	ID          string // ID of the local node.
	Network     Network
	Credentials *Credentials
	// Refused is called for every incoming connection that is rejected. It must not block.
	Refused func(from net.Addr, err error)

	// Dead is called for every connection that is closed because its data is not acknowledged. It
	// must not block.
	Dead func(peer net.Addr)
	// ElectionTimeout scales all time limits (default 5 s).
	ElectionTimeout time.Duration
}

// Transport accepts authenticated connections from peers and dials peers. It must be closed with
// Close. Safe for concurrent use.
type Transport struct {
	config    Config
	ln        net.Listener
	listeners map[Protocol]*protocolListener
	timeouts  timeouts
	watchdog  *watchdog
	stop      context.CancelFunc // Stops the watchdog.
	wg        sync.WaitGroup

	mu          sync.Mutex // Protects the fields below.
	closed      bool
	conns       map[*conn]struct{} // All open incoming connections.
	handshaking []*conn            // Those still in the handshake, oldest first.
}

// Open listens on the configured address and starts accepting connections.
func Open(c Config) (*Transport, error) {
	ln, err := c.Network.Listen(c.Address)
	if err != nil {
		return nil, err
	}
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, defaultElectionTimeout)
	if c.Dead == nil {
		c.Dead = func(net.Addr) {}
	}
	ctx, stop := context.WithCancel(context.Background())
	d := &Transport{
		config: c, ln: ln, listeners: make(map[Protocol]*protocolListener), conns: make(map[*conn]struct{}),
		timeouts: newTimeouts(c.ElectionTimeout), stop: stop,
		watchdog: &watchdog{onDead: c.Dead, conns: make(map[*watchedConn]struct{})},
	}
	for _, p := range protocols {
		d.listeners[p] = &protocolListener{protocol: p, addr: ln.Addr(), conns: make(chan net.Conn), done: make(chan struct{})}
	}
	d.wg.Go(d.accept)
	d.wg.Go(func() { d.watchdog.run(d.timeouts.check, ctx.Done()) })
	return d, nil
}

// Addr returns the listen address.
func (tr *Transport) Addr() net.Addr { return tr.ln.Addr() }

// Self returns an address at which the node can reach itself.
func (tr *Transport) Self() string {
	listen := tr.Addr().(*net.TCPAddr)
	ip := listen.IP
	if ip.IsUnspecified() {
		ip = net.IPv4(127, 0, 0, 1)
	}
	return net.JoinHostPort(ip.String(), strconv.Itoa(listen.Port))
}

// Listener returns the listener for protocol p. Closing it does not affect other protocols.
func (tr *Transport) Listener(p Protocol) net.Listener { return tr.listeners[p] }

func (tr *Transport) accept() {
	for {
		raw, err := tr.ln.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // Transient, such as EMFILE or a reset before accept.
			tr.config.Refused(tr.ln.Addr(), fmt.Errorf("accept: %w", err))
			time.Sleep(50 * time.Millisecond)
			continue
		}
		if c := tr.track(raw); c != nil {
			tr.wg.Go(func() { tr.dispatch(c) })
		}
	}
}

// dispatch authenticates c and hands it to the listener of its protocol.
func (tr *Transport) dispatch(c *conn) {
	listener, err := tr.serverHandshake(c)
	tr.finishHandshake(c)
	if err != nil {
		tr.config.Refused(c.RemoteAddr(), err)
		_ = c.Close()
		return
	}
	tr.watchdog.watch(c.raw, listener.protocol)
	select {
	case listener.conns <- c:
	case <-listener.done:
		_ = c.Close()
	}
}

// Dial connects to node id at address. An empty id matches any node. It gives up after MaxDialTime,
// or when ctx is done. If no process listens at address, the error wraps syscall.ECONNREFUSED.
func (tr *Transport) Dial(ctx context.Context, p Protocol, id, address string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	connecting, cancel := context.WithTimeout(ctx, tr.timeouts.connect)
	defer cancel()
	raw, err := tr.config.Network.Dial(connecting, address)
	if err != nil {
		return nil, err
	}
	ctx, cancel = context.WithTimeout(ctx, tr.timeouts.handshake)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = raw.SetDeadline(time.Unix(1, 0)) })
	configs := tr.config.Credentials.current()
	config := withTLSDefaults(configs.client(host))
	config.NextProtos = []string{string(p)}
	below := &handshakeConn{Conn: raw}
	session := tls.Client(below, config)
	if err := clientHandshake(session, id); err != nil {
		err = below.fail(err, configs, causeServerUsage)
		_ = raw.Close()
		if ctx.Err() != nil {
			err = ctx.Err()
		}
		return nil, fmt.Errorf("%s: %w", address, err)
	}
	if !stop() {
		_ = raw.Close()
		return nil, ctx.Err()
	}
	tr.watchdog.watch(raw, p)
	return session, nil
}

// Close closes the port and all incoming connections, and waits for background goroutines.
func (tr *Transport) Close() error {
	err := tr.ln.Close()
	tr.stop()
	for _, r := range tr.listeners {
		_ = r.Close()
	}
	tr.mu.Lock()
	tr.closed = true
	for c := range tr.conns {
		_ = c.raw.Close()
	}
	tr.mu.Unlock()
	tr.wg.Wait()
	return err
}

var validID = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

// ValidID reports whether id is a valid node ID: 1 to 63 letters, digits, '.', '_' or '-', starting
// with a letter or digit.
func ValidID(id string) bool { return validID.MatchString(id) }

// conn is an incoming connection. Closing it removes it from the Transport's set of connections.
type conn struct {
	net.Conn  // The raw connection, replaced by the TLS one after the handshake.
	raw       net.Conn
	transport *Transport
}

// track registers a new connection before its handshake. It returns nil if the Transport is closed.
// If too many handshakes are pending, it closes the oldest rather than the newest, so that a flood
// of idle connections cannot lock out a real peer.
func (tr *Transport) track(raw net.Conn) *conn {
	c := &conn{Conn: raw, raw: raw, transport: tr}
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if tr.closed {
		_ = raw.Close()
		return nil
	}
	if len(tr.handshaking) >= maxHandshakes {
		_ = tr.handshaking[0].raw.Close() // Makes its handshake goroutine fail.
		tr.handshaking = tr.handshaking[1:]
	}
	tr.conns[c] = struct{}{}
	tr.handshaking = append(tr.handshaking, c)
	return c
}

// finishHandshake removes c from the pending handshakes.
func (tr *Transport) finishHandshake(c *conn) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.handshaking = slices.DeleteFunc(tr.handshaking, func(e *conn) bool { return e == c })
}

// Connections returns the number of open incoming connections.
func (tr *Transport) Connections() int {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return len(tr.conns)
}

func (c *conn) Close() error {
	c.transport.mu.Lock()
	delete(c.transport.conns, c)
	c.transport.mu.Unlock()
	return c.Conn.Close()
}

// protocolListener is a net.Listener for the connections of one protocol.
type protocolListener struct {
	protocol Protocol
	addr     net.Addr
	conns    chan net.Conn
	done     chan struct{}
	once     sync.Once
}

func (r *protocolListener) Accept() (net.Conn, error) {
	select {
	case c := <-r.conns:
		return c, nil
	case <-r.done:
		return nil, net.ErrClosed
	}
}

func (r *protocolListener) Close() error {
	r.once.Do(func() { close(r.done) })
	return nil
}

func (r *protocolListener) Addr() net.Addr { return r.addr }
