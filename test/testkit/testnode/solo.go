// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package testnode

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// Solo is a state machine with an in-memory log and no Raft. Call Lead to run the leader's work.
type Solo struct {
	FSM  *fsm.FSM
	Lead func(context.Context, uint64) // The function most recently passed to WhileLeading.

	mu      sync.Mutex  // Protects the fields below.
	entries [][]byte    // entries[i] has the log index i+1.
	times   []time.Time // When each entry was appended.
	first   uint64      // Entries before this index have been truncated.
}

// NewSolo opens an empty state machine, which is closed when the test finishes.
func NewSolo(tb testing.TB) *Solo {
	tb.Helper()
	f, err := fsm.Open(fsm.Options{Dir: tb.TempDir(), Storage: storage.Options{Manual: true}}, "")
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, f.Close()) })
	return &Solo{FSM: f}
}

// WhileLeading stores fn in l.Lead.
func (l *Solo) WhileLeading(fn func(context.Context, uint64)) { l.Lead = fn }

// Propose appends an entry to the log and applies it immediately.
func (l *Solo) Propose(_ context.Context, entry []byte) (fsm.Result, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries, l.times = append(l.entries, entry), append(l.times, time.Now())
	index := uint64(len(l.entries))
	r := l.FSM.Apply(index, 1, entry)
	l.FSM.Publish(index, 1)
	return r, nil
}

// ProposeWith implements fsm.Proposer. It ignores the mode, because nothing is queued.
func (l *Solo) ProposeWith(ctx context.Context, data []byte, _ entry.Mode) (fsm.Result, error) {
	return l.Propose(ctx, data)
}

// ReadIndex returns the index of the latest entry.
func (l *Solo) ReadIndex(context.Context) (uint64, error) {
	index, _ := l.FSM.Applied()
	return index, nil
}

// AppliedEntry returns the entry at index, or cluster.ErrCompacted if it has been truncated.
func (l *Solo) AppliedEntry(index uint64) ([]byte, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if index < l.first {
		return nil, cluster.ErrCompacted
	}
	return l.entries[index-1], nil
}

// AppendedAt returns when the entry at index was proposed, or false if it is not in the log.
func (l *Solo) AppendedAt(index uint64) (time.Time, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if index < max(l.first, 1) || index > uint64(len(l.times)) {
		return time.Time{}, false
	}
	return l.times[index-1], true
}

// FirstLogIndex returns the index of the oldest entry that has not been truncated.
func (l *Solo) FirstLogIndex() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.first, 1)
}

// Truncate removes all entries except the latest.
func (l *Solo) Truncate() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.first = uint64(len(l.entries))
}

// Write creates a batch, calls fill to add samples to it, and commits it.
func Write(ctx context.Context, f *fsm.FSM, to fsm.Proposer, fill func(b *fsm.Batch)) (fsm.Outcome, error) {
	b := f.NewBatch()
	defer b.Release()
	fill(b)
	return b.Commit(ctx, to)
}
