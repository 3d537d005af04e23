// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package replication

import (
	"sync/atomic"
	"time"
)

// While a large entry crosses a slow link, the leader applies nothing and answers no proposal. An
// election would not help, because the next leader has to send the same entry. So bytes that arrive
// count as progress. The leader sees both directions, and tells its followers in its report.

// transferState is the part of Progress that follows slow transfers.
type transferState struct {
	observed atomic.Uint64             // See SlowTransfers.
	movedAt  atomic.Pointer[time.Time] // See lastSlowTransfer.

	// The counters at the last call of observeTransfers.
	sent, received, reported uint64
}

// SlowTransfers returns the value of protocol.Candidacy.SlowTransfers for a leader.
func (p *Progress) SlowTransfers() uint64 { return p.transfers.observed.Load() }

// lastSlowTransfer implements Path.LastSlowTransfer.
func (p *Progress) lastSlowTransfer() time.Time {
	at := p.transfers.movedAt.Load()
	if at == nil {
		return time.Time{}
	}
	return *at
}

func (p *Progress) observeTransfers() {
	s := &p.transfers
	sent, received := p.raft.Transport().SlowSteps(), p.calls.SlowSteps()
	hasSent, hasReceived := sent != s.sent, received != s.received
	s.sent, s.received = sent, received

	term, leader := p.raft.TermAndLeader()
	if leader == p.id {
		if hasSent {
			p.commits.Advance()
		}
		// Further proposals are no progress for a leader that cannot commit those that it has.
		if hasSent || hasReceived && p.commits.Stall() < p.timeouts.Election() {
			s.observed.Add(1)
			s.movedAt.Store(new(time.Now()))
		}
		return
	}
	r, fresh := p.peers.Get(leader)
	reported := r.Candidacy.SlowTransfers
	if fresh && r.Term == term && reported != 0 && reported != s.reported {
		s.reported = reported
		p.forwards.Advance()
		s.movedAt.Store(new(time.Now()))
	}
}
