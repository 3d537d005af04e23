// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/coordination/kv"
)

var _ kv.Writer = (*Node)(nil)

// Put atomically commits changes to the replicated key-value store. It implements kv.Writer.
//
// Put works on any node: like Propose, it forwards the entry to the leader and retries across
// elections, for at most 10 seconds. Code that runs under WhileLeading passes TermOf(ctx) as the
// fencing term, so that the write fails with fsm.ErrTermOver under a later leader. The context of a
// LeaderTask carries no term, so those use PutAsLeader. All other callers pass kv.Unfenced.
func (n *Node) Put(ctx context.Context, term uint64, changes kv.Changes) error {
	return fsm.KVWriter{Proposer: n}.Put(ctx, term, changes)
}

// PutAsLeader is like Put, but fails unless this node is the leader. As with ProposeAsLeader, the entry
// is never forwarded or retried, and needs no fencing term.
func (n *Node) PutAsLeader(ctx context.Context, changes kv.Changes) error {
	data, err := fsm.EncodePut(kv.Unfenced, changes)
	if data == nil {
		return err
	}
	_, err = n.proposer.proposeAsLeader(ctx, data)
	return err
}
