// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package replication

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// A follower forwards the scrapes of a beat in one request, and the leader commits them together
// with those of the other nodes. Each scrape remains a log entry with its own result.
//
// The writes of clients that wait for the beat take the same path. They have a request of their own,
// because the leader rejects a request as a whole, and backpressure rejects them before scrapes.

const (
	waitBytes        = 8
	frameHeaderBytes = 4
	maxScrapesBytes  = waitBytes + entry.BatchBytes + frameHeaderBytes + MaxEntryBytes

	// followerFlushWait is how long rules wait for a follower's scrapes to arrive. It is short
	// because one slow node must not delay alerts.
	followerFlushWait = 250 * time.Millisecond
	// flushScrapesWait is how long they wait for the scrapes to be committed.
	flushScrapesWait = 2 * time.Second
)

// forwardedScrape is an entry in a follower's outbox.
type forwardedScrape struct {
	ctx      context.Context
	entry    []byte
	gathered time.Time // See entry.Schedule.

	// These fields are valid once its batch is done.
	result []byte
	err    error
}

// forwardOnBeat returns the leader's encoded result for an entry.
func (p *proposer) forwardOnBeat(ctx context.Context, schedule entry.Schedule, data []byte) ([]byte, error) {
	s := &forwardedScrape{ctx: ctx, entry: data, gathered: schedule.Gathered}
	outbox := p.outbox
	if entry.IsExternalAppend(data) {
		outbox = p.clientOutbox
	}
	select {
	case <-outbox.Add(schedule.Beat, frameHeaderBytes+len(data), s).Done():
		return s.result, s.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// forwardScrapes sends one batch of the outbox.
func (p *proposer) forwardScrapes(batch []*forwardedScrape) {
	// Island mode may have stored a canceled scrape, or another node may have repeated it.
	batch = slices.DeleteFunc(batch, func(s *forwardedScrape) bool {
		s.err = s.ctx.Err()
		return s.err != nil
	})
	if len(batch) == 0 {
		return
	}
	ctx, cancel := fsm.WithStallTimeout(context.Background(), p.timeouts.Request(), p.progress.lastSlowTransfer)
	defer cancel()
	response, err := p.callLeader(ctx, p.leader.Context(), protocol.ProposeScrapesCall, encodeScrapes(batch))
	results, _ := splitFrames(response)
	if err == nil && len(results) != len(batch) {
		err = fmt.Errorf("the leader has returned %d results for %d scrapes", len(results), len(batch))
	}
	for i, s := range batch {
		s.err = err
		if err == nil {
			s.result = results[i]
		}
	}
}

func encodeScrapes(batch []*forwardedScrape) []byte {
	first := slices.MinFunc(batch, func(a, b *forwardedScrape) int { return a.gathered.Compare(b.gathered) })
	wait := time.Until(first.gathered)
	if wait < 0 || wait > entry.MaxGather { // Off the beat, no other node is about to send scrapes.
		wait = 0
	}
	size := waitBytes
	for _, s := range batch {
		size += frameHeaderBytes + len(s.entry)
	}
	body := binary.BigEndian.AppendUint64(make([]byte, 0, size), uint64(wait))
	for _, s := range batch {
		body = appendFrame(body, s.entry)
	}
	return body
}

func appendFrame(b, frame []byte) []byte {
	return append(binary.BigEndian.AppendUint32(b, uint32(len(frame))), frame...)
}

// splitFrames is the inverse of appendFrame. It returns false if b is truncated.
func splitFrames(b []byte) (frames [][]byte, ok bool) {
	for len(b) >= frameHeaderBytes {
		size := binary.BigEndian.Uint32(b)
		b = b[frameHeaderBytes:]
		if uint64(size) > uint64(len(b)) {
			return nil, false
		}
		frames, b = append(frames, b[:size:size]), b[size:]
	}
	return frames, len(b) == 0
}

// cutWait returns when the entries of a request are due, and the rest of the request.
func cutWait(body []byte) (due time.Time, rest []byte, err error) {
	if len(body) < waitBytes {
		return due, nil, fmt.Errorf("%w: the request has only %d bytes", raftnode.ErrBadEntry, len(body))
	}
	wait := min(time.Duration(binary.BigEndian.Uint64(body)), time.Second)
	return time.Now().Add(wait), body[waitBytes:], nil
}

// handleProposeScrapes serves protocol.ProposeScrapesCall. It proposes all of the entries or none.
func (p *proposer) handleProposeScrapes(ctx context.Context, body []byte) (response []byte, err error) {
	due, frames, err := cutWait(body)
	if err != nil {
		return nil, err
	}
	entries, ok := splitFrames(frames)
	if !ok || slices.ContainsFunc(entries, func(e []byte) bool { return entry.KindOf(e) != entry.KindAppend }) {
		return nil, fmt.Errorf("%w: the request is not a list of scrapes", raftnode.ErrBadEntry)
	}
	if err := p.leader.CheckLeader(); err != nil {
		return nil, err
	}
	ticket, err := p.inflight.Admit(ctx, len(body), true)
	if err != nil {
		return nil, err
	}
	defer ticket.Release()
	for _, data := range entries {
		if err := p.check(ctx, data); err != nil {
			return nil, err
		}
	}
	proposals := make([]*proposal, len(entries))
	for i, data := range entries {
		ticket.Hold()
		proposals[i] = p.newProposal(ctx, data, ticket)
	}
	select {
	case <-p.scrapes.Add(due, len(body), proposals...).Done():
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for _, prop := range proposals {
		result, err := prop.result()
		if err != nil {
			return nil, err
		}
		encoded, _ := result.MarshalBinary() // Cannot fail.
		response = appendFrame(response, encoded)
	}
	return response, nil
}

// flushScrapes commits the scrapes that wait for a beat on any node. It must be called on the leader.
func (p *proposer) flushScrapes(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, flushScrapesWait)
	defer cancel()
	if len(p.raft.OtherMembers()) > 0 {
		arrival, cancelArrival := context.WithTimeout(ctx, followerFlushWait)
		defer cancelArrival()
		_, _ = p.followerFlushes.Do(arrival)
	}
	p.scrapes.Flush(ctx)
}

// flushFollowers ignores failures, because a follower also forwards its scrapes by itself, and
// reports those that it cannot commit.
func (p *proposer) flushFollowers(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, followerFlushWait)
	defer cancel()
	var calls sync.WaitGroup
	for _, id := range p.raft.OtherMembers() {
		if p.peers.Responsive(id) {
			calls.Go(func() { _, _ = protocol.FlushScrapesCall.Do(ctx, p.calls, id, nil) })
		}
	}
	calls.Wait()
	return 0, nil
}

// handleFlushScrapes serves protocol.FlushScrapesCall.
func (p *proposer) handleFlushScrapes(ctx context.Context, _ []byte) ([]byte, error) {
	p.outbox.Flush(ctx)
	return nil, nil
}
