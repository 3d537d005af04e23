// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package machine lets Raft drive the state machine.
package machine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/snapshots"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/testkit/fault"
	"github.com/deucaliondb/deucalion/internal/testkit/plant"
)

// ErrFailed: a broken invariant stopped the state machine of this node; it takes no part any more.
var ErrFailed = errors.New("state machine has stopped")

// replayBatch is how many entries Replay applies before it lets Raft have its turn.
const replayBatch = 64

// Machine is a fsm.FSM as Raft sees it. It is a raft.BatchingFSM because those alone see configuration entries: the
// published index would otherwise stop short of the commit index whenever the last entry is one.
type Machine struct {
	FSM *fsm.FSM
	// Persisting ends a snapshot that is being written.
	Persisting context.Context
	// Installs counts the snapshots of other nodes. Restored is called when the state of one has been taken over.
	Installs prometheus.Counter
	Restored func()
	// Named is called when the state tells another cluster id than Cluster. Of Raft's goroutine alone, like Cluster.
	Named   func(id string) error
	Cluster string

	mu       sync.Mutex // held by whoever applies; protects the following
	replayed uint64     // by Replay
	raft     uint64     // the newest entry that Raft has given
}

// Replay applies the entries of a log up to one that is known to be committed. Without a majority nobody tells Raft so. It gives them
// again later, when they have no effect.
func (a *Machine) Replay(ctx context.Context, log raft.LogStore, to uint64) error {
	for ctx.Err() == nil {
		done, err := a.replay(log, to)
		if done || err != nil {
			return err
		}
	}
	return ctx.Err()
}

// replay applies some of them.
func (a *Machine) replay(log raft.LogStore, to uint64) (done bool, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	index, _ := a.FSM.Applied()
	var batch []*raft.Log
	for i := index + 1; i <= to && len(batch) < replayBatch; i++ {
		var l raft.Log
		if err := log.GetLog(i, &l); err != nil {
			return false, fmt.Errorf("log entry %d: %w", i, err)
		}
		batch = append(batch, &l)
	}
	if len(batch) == 0 {
		return true, nil
	}
	a.apply(batch)
	a.replayed, _ = a.FSM.Applied()
	if a.FSM.Err() != nil {
		return false, fmt.Errorf("%w: %w", ErrFailed, a.FSM.Err())
	}
	return false, nil
}

// noteCluster runs before anybody hears of the entries that told the id.
func (a *Machine) noteCluster() {
	id := a.FSM.Settings().ClusterID
	if id == a.Cluster || a.Named == nil {
		return
	}
	if err := a.Named(id); err != nil {
		a.FSM.NoteWriteError(err) // else it is tried again with the next entries
		return
	}
	a.Cluster = id
}

func (a *Machine) Apply(l *raft.Log) any { return a.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch implements raft.BatchingFSM. A response is a fsm.Result or an error. After a failure nothing is applied
// and nothing is published, not even the good part of the batch: its proposers try again on another node.
func (a *Machine) ApplyBatch(ls []*raft.Log) []any {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.raft = ls[len(ls)-1].Index
	known := 0
	for known < len(ls) && ls[known].Index <= a.replayed {
		known++
	}
	out := make([]any, known, len(ls)) // nobody waits for them
	if known < len(ls) {
		out = append(out, a.apply(ls[known:])...)
	}
	return out
}

func (a *Machine) apply(ls []*raft.Log) []any {
	fault.Point(fault.ApplyBefore)
	if plant.PublishEarly {
		a.FSM.Publish(ls[len(ls)-1].Index, ls[len(ls)-1].Term)
	}
	out := make([]any, len(ls))
	for i, l := range ls {
		if a.FSM.Err() != nil {
			break
		}
		if l.Type == raft.LogCommand {
			out[i] = a.FSM.Apply(l.Index, l.Term, l.Data)
		}
	}
	if a.FSM.Err() != nil {
		err := fmt.Errorf("%w: %w", ErrFailed, a.FSM.Err())
		for i := range out {
			out[i] = err
		}
		return out
	}
	a.noteCluster()
	fault.Point(fault.ApplyAfter)
	last := ls[len(ls)-1]
	a.FSM.Publish(last.Index, last.Term)
	return out
}

func (a *Machine) Snapshot() (raft.FSMSnapshot, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case a.FSM.Err() != nil:
		return nil, ErrFailed
	case a.raft < a.replayed:
		return nil, errors.New("raft has not given all entries again that are applied")
	}
	s, err := a.FSM.Snapshot()
	if err != nil {
		return nil, err
	}
	return &fsmSnapshot{snapshot: s, ctx: a.Persisting}, nil
}

// Restore implements raft.FSM. Nothing is read from rc: the snapshot's files are on this disk already.
func (a *Machine) Restore(rc io.ReadCloser) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	dir, err := snapshots.Dir(rc)
	if err != nil {
		return err
	}
	m, err := snapshot.ReadManifest(dir)
	index, term := a.FSM.Applied()
	if err == nil && index == m.Index && term == m.Term && a.FSM.Err() == nil {
		return nil // restored before, and the leader has not got the answer, perhaps because it took too long
	}
	a.Installs.Inc()
	if err := a.FSM.Restore(dir); err != nil {
		return err
	}
	a.replayed = 0
	a.noteCluster()
	a.Restored()
	return nil
}

// fsmSnapshot is a raft.FSMSnapshot that is persisted by filling the directory of our snapshot store.
type fsmSnapshot struct {
	snapshot *fsm.Snapshot
	ctx      context.Context
}

func (s *fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	return snapshots.Persist(s.ctx, s.snapshot, sink)
}

func (s *fsmSnapshot) Release() { s.snapshot.Release() }
