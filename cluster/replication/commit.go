// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package replication

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// proposal is an entry that the leader has queued for Raft.
type proposal struct {
	entry    []byte
	deadline time.Time // The time by which Raft must have accepted the entry.
	ticket   *flow.Ticket
	// releaseWindow is nil for an entry that overtakes those that wait for a window.
	releaseWindow func()

	// The following fields are valid once the proposal's group is done.
	future raft.ApplyFuture // Nil if the deadline had already passed.
	err    error
}

// commit hands an entry to Raft and waits for its result. The ticket is held until Raft is done
// with the entry, even if the caller gives up, because the bytes stay in Raft's queues until then.
func (p *proposer) commit(ctx context.Context, mode entry.Mode, data []byte, t *flow.Ticket) (fsm.Result, error) {
	prop := p.newProposal(ctx, data, t)
	t.Hold()
	done, err := p.enqueue(ctx, mode, prop)
	if err != nil {
		t.Release()
		return fsm.Result{}, err
	}
	select {
	case <-done:
		return prop.result()
	case <-ctx.Done():
		return fsm.Result{}, ctx.Err()
	}
}

func (p *proposer) newProposal(ctx context.Context, data []byte, t *flow.Ticket) *proposal {
	return &proposal{entry: data, deadline: p.raftDeadline(ctx), ticket: t}
}

// raftDeadline returns the time by which Raft must accept an entry that is ready now.
func (p *proposer) raftDeadline(ctx context.Context) time.Time {
	now := time.Now()
	deadline, ok := ctx.Deadline()
	if !ok {
		return now.Add(raftnode.DefaultTimeout)
	}
	// A context that expires only after a stall has a distant deadline, and Raft cannot be canceled.
	return now.Add(min(deadline.Sub(now), p.timeouts.Request()+p.timeouts.Election()))
}

// enqueue adds a proposal to the queue for its kind of writer. Entries on the beat need no window,
// because they are cheap to apply, and each target or sender has at most one in flight.
func (p *proposer) enqueue(ctx context.Context, mode entry.Mode, prop *proposal) (done <-chan struct{}, err error) {
	bytes := len(prop.entry)
	if mode.OnBeat {
		return p.scrapes.Add(mode.Schedule.Gathered, bytes, prop).Done(), nil
	}
	if mode.Writer.Among != nil {
		return p.ruleResults.AddFor(mode.Writer, bytes, prop).Done(), nil
	}
	isUrgent := entry.KindOf(prop.entry) != entry.KindAppend || mode.Urgent
	if !isUrgent {
		// If the wait ended during a slow transfer, a follower would send its entry again.
		wait, cancel := fsm.WithStallTimeout(ctx, time.Until(prop.deadline), p.progress.lastSlowTransfer)
		defer cancel()
		if prop.releaseWindow, err = p.windowFor(prop.entry).acquire(wait, bytes); err != nil {
			return nil, err
		}
		prop.deadline = p.raftDeadline(ctx)
	}
	return p.groups.Add(prop, bytes, isUrgent), nil
}

// result may be called once the proposal's group is done.
func (prop *proposal) result() (fsm.Result, error) {
	if prop.err != nil {
		return fsm.Result{}, prop.err
	}
	switch r := prop.future.Response().(type) {
	case fsm.Result:
		return r, nil
	case error:
		return fsm.Result{}, r
	default:
		return fsm.Result{}, fmt.Errorf("unexpected response %T", r)
	}
}

// windowFor returns the window for an entry. Small entries have their own, so that regular
// writes do not wait behind a backlog of new series.
func (p *proposer) windowFor(data []byte) *window {
	const smallBytes = 16 << 10
	if len(data) <= smallBytes {
		return p.smallWindow
	}
	return p.largeWindow
}

// commitGroup submits all proposals before it waits for any of them, so that Raft writes them as
// one batch. It returns at the latest when Raft stops.
func (p *proposer) commitGroup(group []*proposal) {
	p.progress.commits.Begin()
	applied := false
	defer func() { p.progress.commits.End(applied) }()
	for _, prop := range group {
		left := time.Until(prop.deadline)
		if left > 0 { // Raft treats a timeout of 0 as no timeout.
			prop.future = p.raft.Get().Apply(prop.entry, left)
		}
	}
	for _, prop := range group {
		prop.err = context.DeadlineExceeded
		if prop.future != nil {
			prop.err = p.raft.Result(prop.future)
		}
		applied = applied || prop.err == nil
		prop.ticket.Release()
		if prop.releaseWindow != nil {
			prop.releaseWindow()
		}
	}
}
