// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/deucaliondb/deucalion/internal/progress"
)

const (
	// LongPollTimeout is the time limit for one long-poll request of LongPoll.
	LongPollTimeout = 5 * time.Second
	pollRetryDelay  = 300 * time.Millisecond
	// unreachableGrace is how long LongPoll retries an unreachable node that gossip still considers
	// alive. Gossip takes several seconds to detect a failure.
	unreachableGrace = 15 * time.Second
)

// deadNodeTimeout limits a poll of a node that is not alive. It may have just returned, but a hung
// node must not delay each of many imports by a full poll.
const deadNodeTimeout = time.Second

// ErrDead is returned when a node does not respond and is no longer considered alive.
var ErrDead = errors.New("node is unreachable")

// Pending is the response to a long-poll request. If neither Answer nor Err is set, the result is
// still pending.
type Pending[A any] struct {
	Answer *A     `json:"answer,omitempty"`
	Err    string `json:"err,omitempty"`
	// Progress describes the pending work, with the ticks during this poll.
	Progress progress.Status `json:"progress,omitzero"`
}

// LongPoll is like Call, for a result that may take longer than LongPollTimeout.
type LongPoll[Q, A any] struct{ poll Call[Q, Pending[A]] }

// NewLongPoll returns the LongPoll with the given name.
func NewLongPoll[Q, A any](name string) LongPoll[Q, A] {
	return LongPoll[Q, A]{NewCall[Q, Pending[A]](name)}
}

// Do polls node id until it has a result. It gives up when the node does not respond and is not
// alive (ErrDead), when the node has been unreachable for 15 seconds, or when ctx is done. The node
// may be the local one. The progress of the handler counts as progress of ctx.
func (c LongPoll[Q, A]) Do(ctx context.Context, rpc *RPC, alive func(id string) bool, id string, request Q) (result A, err error) {
	var unreachableSince time.Time // When the node became unreachable.
	step := progress.Begin(ctx, "", 0, progress.Percent)
	defer step.End()
	var remote progress.Status
	for ctx.Err() == nil {
		timeout := LongPollTimeout + rpc.transport.MaxDialTime()
		if !alive(id) {
			timeout = deadNodeTimeout
		}
		pctx, cancel := context.WithTimeout(ctx, timeout)
		pending, err := c.poll.Do(pctx, rpc, id, request)
		cancel()
		switch {
		case err == nil && pending.Err != "":
			return result, errors.New(pending.Err)
		case err == nil && pending.Answer != nil:
			progress.Tick(ctx)
			return *pending.Answer, nil
		case err == nil:
			unreachableSince = time.Time{}
			remote = nextStatus(remote, pending.Progress, id)
			step.Mirror(remote)
			continue
		}
		if !alive(id) {
			return result, fmt.Errorf("%w: %w", ErrDead, err)
		}
		if unreachableSince.IsZero() {
			unreachableSince = time.Now()
		}
		if time.Since(unreachableSince) > unreachableGrace {
			return result, fmt.Errorf("node is unreachable: %w", err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(pollRetryDelay):
		}
	}
	return result, ctx.Err()
}

// nextStatus adds next, the report of a poll of the node id, to the status of its work.
func nextStatus(previous, next progress.Status, id string) progress.Status {
	next.Ticks += previous.Ticks
	if next.Step != "" {
		next.Step += " on node " + id
	}
	return next
}

// Handle registers h as the handler of the call. If the context of h expires, h is called again for
// the next poll.
func (c LongPoll[Q, A]) Handle(rpc *RPC, h func(context.Context, Q) (A, error)) {
	c.poll.Handle(rpc, func(ctx context.Context, q Q) (pending Pending[A], err error) {
		ctx, cancel := context.WithTimeout(ctx, LongPollTimeout)
		defer cancel()
		ctx, tracker := progress.Track(ctx)
		// The steps of h end when it returns, so they are read shortly before.
		described := make(chan progress.Status, 1)
		defer time.AfterFunc(LongPollTimeout*9/10, func() { described <- tracker.Status() }).Stop()
		result, err := h(ctx, q)
		switch {
		case err == nil:
			pending.Answer = &result
		case ctx.Err() == nil:
			pending.Err = err.Error()
		default:
			select {
			case pending.Progress = <-described:
			default:
			}
			pending.Progress.Ticks = tracker.Status().Ticks
		}
		return pending, nil
	})
}
