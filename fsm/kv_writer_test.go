// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

func uploadedUntil(position int64) (c kv.Changes) {
	kv.UploadPosition.Set(&c, position)
	return c
}

func TestPutIsFencedByTerm(t *testing.T) {
	f := newFSM(t, "")
	w := KVWriter{Proposer: newLog(f)} // The log is in term 1.
	position := func() int64 {
		p, _, err := kv.UploadPosition.Get(f)
		require.NoError(t, err)
		return p
	}

	require.NoError(t, w.Put(t.Context(), 1, uploadedUntil(10)))
	require.EqualValues(t, 10, position())

	fenced := uploadedUntil(20)
	kv.HistoryKept.Set(&fenced, 5)
	require.ErrorIs(t, w.Put(t.Context(), 2, fenced), ErrTermOver)
	require.EqualValues(t, 10, position())
	require.False(t, kv.HistoryKept.Exists(f), "no part of a rejected write may be applied")

	var deletion kv.Changes
	kv.UploadPosition.Delete(&deletion)
	require.NoError(t, w.Put(t.Context(), kv.Unfenced, deletion))
	require.False(t, kv.UploadPosition.Exists(f))
}

// Put must produce the same log entry as a batch that has values but no samples.
func TestPutMatchesBatchWithoutSamples(t *testing.T) {
	f := newFSM(t, "")
	l := newLog(f)
	require.NoError(t, KVWriter{Proposer: l}.Put(t.Context(), 1, kv.Changes{}))
	require.Zero(t, l.len(), "an empty change set needs no entry")

	for _, term := range []uint64{kv.Unfenced, 1} {
		require.NoError(t, KVWriter{Proposer: l}.Put(t.Context(), term, uploadedUntil(10)))
		commit(t, f, l, func(b *Batch) {
			b.SetWriteOptions(entry.WriteOptions{Term: term, Values: map[string][]byte{"ship/until": []byte("10")}})
		})
		require.Equal(t, l.entries[l.len()-1], l.entries[l.len()-2])
	}
}

// failingProposer records the context of a proposal and fails it.
type failingProposer struct {
	Proposer
	ctx  context.Context
	mode entry.Mode
	err  error
}

func (p *failingProposer) ProposeWith(ctx context.Context, _ []byte, mode entry.Mode) (Result, error) {
	p.ctx, p.mode = ctx, mode
	return Result{}, p.err
}

func TestPutSetsDeadlineAndPriority(t *testing.T) {
	p := &failingProposer{err: errors.New("no leader")}
	for _, term := range []uint64{kv.Unfenced, 1} {
		require.ErrorIs(t, KVWriter{Proposer: p}.Put(t.Context(), term, uploadedUntil(1)), p.err)
		at, _ := p.ctx.Deadline()
		require.WithinDuration(t, time.Now().Add(10*time.Second), at, 5*time.Second)
		require.Equal(t, term != kv.Unfenced, p.mode.Urgent)
	}
}
