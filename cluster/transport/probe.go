// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"net"
)

const (
	// probeSize is large enough for full jumbo frames, although TLS begins with small records.
	probeSize = 60_000
	// userMessage is the memberlist message type that package gossip ignores.
	userMessage = 8
)

// DropsLargePackets reports whether a new connection to node id at address completes its handshake,
// but is then found dead while it carries a large message. It is false for a peer that is down or
// merely slow.
func (tr *Transport) DropsLargePackets(ctx context.Context, id, address string) bool {
	ctx, cancel := context.WithTimeout(ctx, tr.MaxDialTime())
	defer cancel()
	c, err := tr.Dial(ctx, Packets, id, address)
	if err != nil {
		return false
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	packet := make([]byte, 2+probeSize)
	binary.BigEndian.PutUint16(packet, probeSize)
	packet[2] = userMessage
	if _, err = c.Write(packet); err == nil {
		err = c.(*tls.Conn).CloseWrite()
	}
	if err == nil {
		_, err = c.Read(packet) // The peer closes the connection once it has read everything.
	}
	return errors.Is(err, net.ErrClosed) && ctx.Err() == nil
}
