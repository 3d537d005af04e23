// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package solo provides a single-node cluster for tests. It has a real state machine, but replaces
// Raft with a counter.
package solo

import (
	"context"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// Node is an fsm.Proposer that applies each entry immediately.
type Node struct {
	FSM *fsm.FSM

	mu    sync.Mutex // protects the fields below and serializes Apply
	index uint64
	term  uint64
	err   error // returned by Propose
}

// New opens a state machine in a temporary directory.
func New(tb testing.TB, s entry.Settings, o storage.Options) *Node {
	tb.Helper()
	f, err := fsm.Open(fsm.Options{Dir: tb.TempDir(), Registerer: prometheus.NewRegistry(), Storage: o}, "")
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, f.Close()) })
	n := &Node{FSM: f, term: 1}
	_, err = n.Propose(context.Background(), entry.EncodeSettings(s))
	require.NoError(tb, err)
	return n
}

// Fail makes Propose return err until Fail is called with nil.
func (n *Node) Fail(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.err = err
}

// NextTerm applies all further entries in a new term.
func (n *Node) NextTerm() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.term++
}

// Propose checks entry as a leader does, and applies it at the next index.
func (n *Node) Propose(_ context.Context, entry []byte) (fsm.Result, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.err != nil {
		return fsm.Result{}, n.err
	}
	if err := n.FSM.Check(entry); err != nil {
		return fsm.Result{}, err
	}
	n.index++
	r := n.FSM.Apply(n.index, n.term, entry)
	n.FSM.Publish(n.index, n.term)
	return r, n.FSM.Err()
}

// ProposeWith implements fsm.Proposer. It ignores the mode, because nothing is queued.
func (n *Node) ProposeWith(ctx context.Context, data []byte, _ entry.Mode) (fsm.Result, error) {
	return n.Propose(ctx, data)
}

// ReadIndex returns the index of the last entry.
func (n *Node) ReadIndex(context.Context) (uint64, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.index, nil
}

// ID returns "solo".
func (*Node) ID() string { return "solo" }

// Leaderless returns nil, because a single node always leads.
func (*Node) Leaderless() error { return nil }
