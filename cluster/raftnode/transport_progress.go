// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/transport"
)

// progressInterval is how often a large request is measured. The first measurement is the baseline, so
// a request that is delivered by then never counts as slow.
const progressInterval = transport.SlowAfter / 2

// progressConn extends the deadline of an RPC after each transport.StepBytes that it has delivered.
// Raft sets one deadline for the whole request and then starts over, so a large entry would never
// cross a slow link.
type progressConn struct {
	net.Conn
	timeout time.Duration
	moved   func(steps uint64) // Takes the steps of the current request so far.

	mu       sync.Mutex // Protects the fields below.
	deadline time.Time
	written  uint64      // Bytes of the current request.
	timer    *time.Timer // Calls measure. Nil unless a large request awaits its response.
	measured bool        // Whether baseline is set.
	baseline uint64
	steps    uint64
}

// SetDeadline begins a request.
func (c *progressConn) SetDeadline(t time.Time) error {
	c.endRequest()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = t
	return c.Conn.SetDeadline(t)
}

func (c *progressConn) Write(p []byte) (written int, err error) {
	for part := range slices.Chunk(p, transport.StepBytes) {
		n, err := c.Conn.Write(part)
		written += n
		if err != nil {
			return written, err
		}
		c.countWritten(n)
	}
	return written, nil
}

func (c *progressConn) Read(p []byte) (int, error) {
	defer c.endRequest()
	return c.Conn.Read(p)
}

func (c *progressConn) Close() error {
	c.endRequest()
	return c.Conn.Close()
}

func (c *progressConn) countWritten(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.written += uint64(n)
	if c.written >= transport.StepBytes && c.timer == nil {
		c.timer = time.AfterFunc(progressInterval, c.measure)
	}
}

func (c *progressConn) endRequest() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.timer != nil {
		c.timer.Stop()
	}
	c.timer, c.measured = nil, false
	c.written, c.steps = 0, 0
}

func (c *progressConn) measure() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.timer == nil {
		return
	}
	c.timer.Reset(progressInterval)
	delivered, ok := transport.Acknowledged(c.Conn)
	if !ok {
		delivered = c.written
	}
	if !c.measured {
		c.baseline, c.measured = delivered, true
	}
	if delivered < c.baseline+(c.steps+1)*transport.StepBytes {
		return
	}
	c.steps = (delivered - c.baseline) / transport.StepBytes
	c.moved(c.steps)
	extended := time.Now().Add(c.timeout)
	if extended.After(c.deadline) {
		c.deadline = extended
		_ = c.Conn.SetDeadline(extended) // The request fails too if the connection is closed.
	}
}

// slowTransfers counts the steps of the slow requests that bring a commit closer. Other steps would
// hide a stall: those of a follower that only catches up, and those that repeat a failed request.
type slowTransfers struct {
	committed func() uint64
	steps     atomic.Uint64

	mu       sync.Mutex // Protects requests.
	requests map[raft.ServerID]slowRequest
}

// slowRequest is the latest request with entries to a follower.
type slowRequest struct {
	term, first, last uint64
	steps             uint64 // The most that any attempt has taken.
}

// begin must precede each request with entries.
func (s *slowTransfers) begin(id raft.ServerID, m *raft.AppendEntriesRequest) {
	next := slowRequest{term: m.Term, first: m.Entries[0].Index, last: m.Entries[len(m.Entries)-1].Index}
	s.mu.Lock()
	defer s.mu.Unlock()
	previous := s.requests[id]
	if previous.term == next.term && previous.first == next.first {
		next.steps = previous.steps
	}
	s.requests[id] = next
}

func (s *slowTransfers) moved(id raft.ServerID, steps uint64) {
	committed := s.committed()
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.requests[id]
	if r.last <= committed || steps <= r.steps {
		return
	}
	r.steps = steps
	s.requests[id] = r
	s.steps.Add(1)
}

// SlowSteps returns a counter that rises while uncommitted entries advance on a slow link to a follower.
func (t Transport) SlowSteps() uint64 { return t.transfers.steps.Load() }
