// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"
)

// A large message on a slow link looks like a peer that does not respond, but giving up on it only
// sends the same bytes again. So a slow transfer counts as progress while it advances.

const (
	// SlowAfter is the age from which a transfer is slow. Faster ones never count as progress, or
	// ordinary traffic would hide a stall.
	SlowAfter = time.Second
	// StepBytes is how far a slow transfer must advance to count as progress. A link that carries less
	// within a timeout is as good as broken.
	StepBytes = 64 << 10
)

// Acknowledged returns the bytes that the peer's kernel has acknowledged on a connection from Dial.
// A completed Write says little, because the send buffer can hold megabytes. ok is false if the
// system does not tell.
func Acknowledged(c net.Conn) (bytes uint64, ok bool) {
	session, ok := c.(*tls.Conn)
	if !ok {
		return 0, false
	}
	below, ok := session.NetConn().(*handshakeConn)
	if !ok {
		return 0, false
	}
	s, ok := socketOf(below.Conn)
	if !ok {
		return 0, false
	}
	bytes, _, err := s.Delivery()
	return bytes, err == nil
}

// SlowSteps returns a counter that rises while the body of a request to Handle arrives slowly.
func (c *RPC) SlowSteps() uint64 { return c.slowSteps.Load() }

// slowBody is a request body that counts the steps of a slow transfer, and extends its read deadline
// after each.
type slowBody struct {
	io.ReadCloser
	response *http.ResponseController
	steps    *atomic.Uint64
	start    time.Time
	inStep   int // Bytes since the last step.
}

func (b *slowBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.inStep += n
	if b.inStep < StepBytes || err != nil {
		return n, err
	}
	b.inStep = 0
	if time.Since(b.start) < SlowAfter {
		return n, nil
	}
	b.steps.Add(1)
	return n, b.response.SetReadDeadline(time.Now().Add(bodyTimeout))
}
