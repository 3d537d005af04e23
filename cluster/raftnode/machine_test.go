// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// entryRecorder is an fsm.Proposer that records entries instead of proposing them.
type entryRecorder struct{ entries [][]byte }

func (r *entryRecorder) ProposeWith(_ context.Context, data []byte, _ entry.Mode) (fsm.Result, error) {
	r.entries = append(r.entries, data)
	return fsm.Result{}, nil
}

func (r *entryRecorder) ReadIndex(context.Context) (uint64, error) { return 0, nil }

// A reader that waits for an index sees all entries up to that index. The batches are large, so
// that a reader that is woken too early runs well before the batch is fully applied.
func TestIndexIsPublishedAfterItsEntries(t *testing.T) {
	f, err := fsm.Open(fsm.Options{Dir: t.TempDir()}, "")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, f.Close()) })
	a := &Machine{FSM: f}
	const batches, entries, series = 5, 16, 800
	index, written := uint64(0), 0
	for range batches {
		var logs []*raft.Log
		for range entries {
			var r entryRecorder
			b := f.NewBatch()
			for range series {
				b.Series(labels.FromStrings("__name__", "m", "i", fmt.Sprint(written)))
				b.Add(storage.Sample{T: 1000, V: 1})
				written++
			}
			_, err := b.Commit(t.Context(), &r)
			require.NoError(t, err)
			b.Release()
			require.Len(t, r.entries, 1)
			index++
			logs = append(logs, &raft.Log{Index: index, Term: 1, Type: raft.LogCommand, Data: r.entries[0]})
		}
		applied := make(chan []any)
		go func() { applied <- a.ApplyBatch(logs) }()
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		require.NoError(t, f.Wait(ctx, index))
		cancel()
		found := countSeries(t, f)
		for _, r := range <-applied {
			require.Empty(t, r.(fsm.Result).Err)
		}
		require.Equal(t, written, found, "index %d", index)
	}
}

func countSeries(t *testing.T, f *fsm.FSM) (n int) {
	t.Helper()
	q, err := f.Querier(0, 2000)
	require.NoError(t, err)
	defer q.Close()
	set := q.Select(t.Context(), false, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "m"))
	for set.Next() {
		n++
	}
	require.NoError(t, set.Err())
	return n
}

// A node that restarts without a quorum applies the entries that it knows are committed. Raft
// delivers them again once there is a quorum.
func TestReplayBeforeRaft(t *testing.T) {
	f, err := fsm.Open(fsm.Options{Dir: t.TempDir()}, "")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, f.Close()) })
	log := raft.NewInmemStore()
	var logs []*raft.Log
	for i := range uint64(200) {
		var r entryRecorder
		b := f.NewBatch()
		b.Series(labels.FromStrings("__name__", "m", "i", fmt.Sprint(i)))
		b.Add(storage.Sample{T: 1000, V: 1})
		_, err := b.Commit(t.Context(), &r)
		require.NoError(t, err)
		b.Release()
		logs = append(logs, &raft.Log{Index: i + 1, Term: 1, Type: raft.LogCommand, Data: r.entries[0]})
	}
	require.NoError(t, log.StoreLogs(logs))
	a := &Machine{FSM: f}
	require.NoError(t, a.Replay(t.Context(), log, 150))
	index, _ := f.Applied()
	require.EqualValues(t, 150, index)
	require.Equal(t, 150, countSeries(t, f))

	a.ApplyBatch(logs[:100])
	index, _ = f.Applied()
	require.EqualValues(t, 150, index)
	_, err = a.Snapshot()
	require.ErrorContains(t, err, "again", "Raft would label the snapshot with an older index")
	require.Len(t, a.ApplyBatch(logs[100:]), 100)
	index, _ = f.Applied()
	require.EqualValues(t, 200, index)
	require.Equal(t, 200, countSeries(t, f))
	s, err := a.Snapshot()
	require.NoError(t, err)
	s.Release()
}
