// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	// maxQueued limits the packets queued for one peer. As with UDP, excess packets are dropped.
	maxQueued = 64
	// linkIdleTimeout is how long an idle connection stays open.
	linkIdleTimeout = time.Minute
)

// MemberlistTransport implements memberlist.NodeAwareTransport on top of a Transport. Packets are
// sent over persistent connections, one per peer and direction.
//
// memberlist 0.6 limits neither the length that a user message claims nor the size of a decompressed
// message. Only authenticated peers reach memberlist, and they can also write to the Raft log, so a
// filter here would protect nothing. Packets are smaller than 64 KiB, and memberlist gives each stream
// a deadline.
type MemberlistTransport struct {
	transport *Transport
	packets   chan *memberlist.Packet
	ctx       context.Context
	cancel    context.CancelFunc
	wg        sync.WaitGroup

	mu    sync.Mutex             // Protects links.
	links map[string]chan []byte // Send queues by peer address.
}

// NewMemberlistTransport returns a transport for a single memberlist instance.
func NewMemberlistTransport(d *Transport) *MemberlistTransport {
	m := &MemberlistTransport{transport: d, packets: make(chan *memberlist.Packet), links: make(map[string]chan []byte)}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.wg.Go(m.accept)
	return m
}

func (m *MemberlistTransport) accept() {
	ln := m.transport.Listener(Packets)
	for {
		c, err := ln.Accept()
		if err != nil {
			return // The listener is closed.
		}
		m.wg.Go(func() { m.receive(c) })
	}
}

// receive reads packets from c. Each has a two-byte length prefix.
func (m *MemberlistTransport) receive(c net.Conn) {
	defer c.Close()
	defer context.AfterFunc(m.ctx, func() { _ = c.Close() })()
	for {
		var size [2]byte
		if _, err := io.ReadFull(c, size[:]); err != nil {
			return
		}
		b := make([]byte, binary.BigEndian.Uint16(size[:]))
		if _, err := io.ReadFull(c, b); err != nil {
			return
		}
		select {
		case m.packets <- &memberlist.Packet{Buf: b, From: c.RemoteAddr(), Timestamp: time.Now()}:
		case <-m.ctx.Done():
			return
		}
	}
}

// WriteToAddress implements memberlist.NodeAwareTransport. It never blocks and does not report
// dropped packets.
func (m *MemberlistTransport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	if len(b) > 1<<16-1 {
		return time.Time{}, errors.New("packet is too long")
	}
	framed := append(binary.BigEndian.AppendUint16(make([]byte, 0, 2+len(b)), uint16(len(b))), b...)
	m.mu.Lock()
	defer m.mu.Unlock()
	link := m.links[a.Addr]
	if link == nil && m.ctx.Err() == nil {
		link = make(chan []byte, maxQueued)
		m.links[a.Addr] = link
		m.wg.Go(func() { m.send(a, link) })
	}
	select {
	case link <- framed:
	default:
	}
	return time.Now(), nil
}

// send dials a and writes the packets from link until a write fails or the link has been idle for
// linkIdleTimeout.
func (m *MemberlistTransport) send(a memberlist.Address, link chan []byte) {
	defer func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.links, a.Addr)
	}()
	c, err := m.dial(Packets, a, m.transport.MaxDialTime())
	if err != nil {
		return
	}
	defer c.Close()
	defer context.AfterFunc(m.ctx, func() { _ = c.Close() })()
	for {
		select {
		case <-m.ctx.Done():
			return
		case <-time.After(linkIdleTimeout):
			return
		case b := <-link:
			_ = c.SetWriteDeadline(time.Now().Add(StallTimeout))
			if _, err := c.Write(b); err != nil {
				return
			}
		}
	}
}

func (m *MemberlistTransport) dial(p Protocol, a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(m.ctx, timeout)
	defer cancel()
	return m.transport.Dial(ctx, p, a.Name, a.Addr)
}

// DialAddressTimeout implements memberlist.NodeAwareTransport.
func (m *MemberlistTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return m.dial(Gossip, a, timeout)
}

// WriteTo implements memberlist.Transport.
func (m *MemberlistTransport) WriteTo(b []byte, addr string) (time.Time, error) {
	return m.WriteToAddress(b, memberlist.Address{Addr: addr})
}

// DialTimeout implements memberlist.Transport.
func (m *MemberlistTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return m.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// PacketCh implements memberlist.Transport.
func (m *MemberlistTransport) PacketCh() <-chan *memberlist.Packet { return m.packets }

// StreamCh implements memberlist.Transport.
func (m *MemberlistTransport) StreamCh() <-chan net.Conn { return m.transport.listeners[Gossip].conns }

// FinalAdvertiseAddr implements memberlist.Transport.
func (*MemberlistTransport) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	parsed := net.ParseIP(ip)
	if parsed == nil {
		return nil, 0, errors.New("no IP address to advertise: " + strconv.Quote(ip))
	}
	return parsed, port, nil
}

// Shutdown implements memberlist.Transport. It leaves the Transport open.
func (m *MemberlistTransport) Shutdown() error {
	m.mu.Lock() // WriteToAddress starts goroutines while holding mu.
	m.cancel()
	m.mu.Unlock()
	_ = m.transport.Listener(Gossip).Close()
	_ = m.transport.Listener(Packets).Close()
	m.wg.Wait()
	return nil
}
