// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/query/hints"
	"github.com/deucaliondb/deucalion/internal/testkit/plant"
)

// proposal is an entry on its way through the leader's Raft.
type proposal struct {
	entry    []byte
	deadline time.Time // for Raft to take it
	ticket   *flow.Ticket

	// Valid when its group is done.
	future raft.ApplyFuture // nil if it was too late
	err    error
}

// commit gives an entry to Raft. It holds the ticket until Raft is done with it, also when the caller has left: the bytes are
// in Raft's queues as long as that.
func (p *proposer) commit(ctx context.Context, b []byte, t *flow.Ticket) (fsm.Result, error) {
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = time.Now().Add(defaultTimeout)
	}
	t.Hold()
	x := &proposal{entry: b, deadline: deadline, ticket: t}
	done := p.groups.Add(x, len(b), entry.KindOf(b) != entry.KindAppend || hints.Urgent(ctx))
	if plant.AckBeforeCommit {
		return fsm.Result{Index: p.raft.LastIndex()}, nil
	}
	select {
	case <-done:
	case <-ctx.Done():
		return fsm.Result{}, ctx.Err()
	}
	if x.err != nil {
		return fsm.Result{}, x.err
	}
	switch r := x.future.Response().(type) {
	case fsm.Result:
		return r, nil
	case error:
		return fsm.Result{}, r
	default:
		return fsm.Result{}, fmt.Errorf("unexpected response %T", r)
	}
}

// commitGroup gives Raft all entries before it waits for one, so that Raft finds them in its queue together. It ends with Raft at the latest.
func (c *core) commitGroup(group []*proposal) {
	for _, x := range group {
		if left := time.Until(x.deadline); left > 0 { // to Raft, no time is no limit
			x.future = c.raft.Apply(x.entry, left)
		}
	}
	for _, x := range group {
		x.err = context.DeadlineExceeded
		if x.future != nil {
			x.err = c.outcome(x.future)
		}
		x.ticket.Release()
	}
}
