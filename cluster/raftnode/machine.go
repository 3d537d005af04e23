// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

// This file adapts fsm.FSM to the raft.FSM interface of hashicorp/raft.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/failpoint"
)

// ErrMachineFailed is returned after an invariant violation has stopped the local FSM. The node no
// longer participates in the cluster.
var ErrMachineFailed = errors.New("state machine has stopped")

// Replay reads and applies at most this many entries and bytes before releasing the lock to Raft.
const (
	replayBatch      = 64
	replayBatchBytes = 1 << 20
)

// The applied index advances within a batch after this many entries, or this much time. A batch of
// large entries can take many seconds, and the node would look stalled meanwhile.
const (
	publishEvery    = 32
	publishInterval = 100 * time.Millisecond
)

// Machine adapts an fsm.FSM for Raft. It implements raft.BatchingFSM because only that interface
// receives configuration entries. Without them, the applied index would stay behind the commit
// index whenever the last entry is a configuration change.
type Machine struct {
	FSM *fsm.FSM
	// Log has the payloads of the entries to apply, if Raft was given raftlog.WithoutPayloads.
	Log raft.LogStore
	// Persisting is the context for writing snapshots. Canceling it aborts a snapshot in progress.
	Persisting context.Context
	// Installs counts the snapshots installed from other nodes. Restored is called after each one
	// has been restored.
	Installs prometheus.Counter
	Restored func()
	// Named is called when the FSM's cluster ID differs from Cluster, which is updated if Named
	// succeeds. Both fields are used only from the apply goroutine.
	Named   func(id string) error
	Cluster string
	// AfterApply is called after each entry, and BeforeRestore before each snapshot is loaded. They
	// are optional, and for tests.
	AfterApply, BeforeRestore func()

	mu        sync.Mutex // Held while applying entries. Protects the fields below.
	replayed  uint64     // Last index applied by Replay.
	delivered uint64     // Last index delivered by Raft.
}

// Replay applies entries from log up to index to, which must be known to be committed. It lets a
// node restore its state without a quorum, when Raft cannot learn the commit index. Raft delivers
// the same entries again later, and ApplyBatch skips them.
func (m *Machine) Replay(ctx context.Context, log raft.LogStore, to uint64) error {
	for ctx.Err() == nil {
		done, err := m.replay(log, to)
		if done || err != nil {
			return err
		}
	}
	return ctx.Err()
}

// replay applies the next batch of entries.
func (m *Machine) replay(log raft.LogStore, to uint64) (done bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	index, _ := m.FSM.Applied()
	var batch []*raft.Log
	for i, size := index+1, 0; i <= to && len(batch) < replayBatch && size < replayBatchBytes; i++ {
		var l raft.Log
		if err := log.GetLog(i, &l); err != nil {
			return false, fmt.Errorf("log entry %d: %w", i, err)
		}
		batch, size = append(batch, &l), size+len(l.Data)
	}
	if len(batch) == 0 {
		return true, nil
	}
	m.apply(batch)
	m.replayed, _ = m.FSM.Applied()
	if m.FSM.Err() != nil {
		return false, fmt.Errorf("%w: %w", ErrMachineFailed, m.FSM.Err())
	}
	return false, nil
}

// recordClusterID passes a changed cluster ID to Named. It runs before the entries that set the ID
// are published.
func (m *Machine) recordClusterID() {
	id := m.FSM.Settings().ClusterID
	if id == m.Cluster || m.Named == nil {
		return
	}
	if err := m.Named(id); err != nil {
		m.FSM.StopOnWriteError(err) // Unless this stops the FSM, the next batch retries.
		return
	}
	m.Cluster = id
}

// Apply implements raft.FSM.
func (m *Machine) Apply(l *raft.Log) any { return m.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch implements raft.BatchingFSM. Each response is an fsm.Result or an error. Once the FSM
// has failed, no further entry is applied and the applied index is not advanced, even for the
// successful entries since it last was. Their proposers then retry on another node.
func (m *Machine) ApplyBatch(ls []*raft.Log) []any {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.delivered = ls[len(ls)-1].Index
	known := 0
	for known < len(ls) && ls[known].Index <= m.replayed {
		known++
	}
	out := make([]any, known, len(ls)) // No proposer waits for replayed entries.
	for part := range slices.Chunk(ls[known:], publishEvery) {
		out = append(out, m.apply(part)...)
	}
	return out
}

func (m *Machine) apply(ls []*raft.Log) []any {
	failpoint.Point(failpoint.ApplyBefore)
	out := make([]any, len(ls))
	published := time.Now()
	for i, l := range ls {
		if m.FSM.Err() != nil {
			break
		}
		if i > 0 && time.Since(published) >= publishInterval {
			m.recordClusterID()
			m.FSM.Publish(ls[i-1].Index, ls[i-1].Term)
			published = time.Now()
		}
		if l.Type == raft.LogCommand {
			out[i] = m.applyCommand(l)
		}
		if m.AfterApply != nil {
			m.AfterApply()
		}
	}
	if m.FSM.Err() != nil {
		err := fmt.Errorf("%w: %w", ErrMachineFailed, m.FSM.Err())
		for i := range out {
			out[i] = err
		}
		return out
	}
	m.recordClusterID()
	failpoint.Point(failpoint.ApplyAfter)
	last := ls[len(ls)-1]
	m.FSM.Publish(last.Index, last.Term)
	return out
}

func (m *Machine) applyCommand(l *raft.Log) fsm.Result {
	if m.Log == nil {
		return m.FSM.Apply(l.Index, l.Term, l.Data)
	}
	data, err := raftlog.LoadPayload(m.Log, l)
	if err != nil {
		m.FSM.Stop(err)
	}
	return m.FSM.Apply(l.Index, l.Term, data)
}

// FreezeMemtable starts the flush of the active memtable, unless entries are being applied.
func (m *Machine) FreezeMemtable() {
	if !m.mu.TryLock() {
		return
	}
	defer m.mu.Unlock()
	if m.FSM.Err() == nil {
		m.FSM.Storage().Freeze()
	}
}

// Snapshot implements raft.FSM.
func (m *Machine) Snapshot() (raft.FSMSnapshot, error) { return m.SnapshotContext(m.Persisting) }

// SnapshotContext is like Snapshot, but the snapshot is written with ctx instead of Persisting.
func (m *Machine) SnapshotContext(ctx context.Context) (raft.FSMSnapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.FSM.Err() != nil:
		return nil, ErrMachineFailed
	case m.delivered < m.replayed:
		return nil, errors.New("cannot take a snapshot until Raft has delivered all replayed entries again")
	}
	s, err := m.FSM.Snapshot()
	if err != nil {
		return nil, err
	}
	return &fsmSnapshot{snapshot: s, ctx: ctx}, nil
}

// Restore implements raft.FSM. It does not read from rc, because the snapshot's files are already
// on the local disk.
func (m *Machine) Restore(rc io.ReadCloser) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	dir, err := snapshotstore.Dir(rc)
	if err != nil {
		return err
	}
	manifest, err := snapshot.ReadManifest(dir)
	index, term := m.FSM.Applied()
	if err == nil && index == manifest.Index && term == manifest.Term && m.FSM.Err() == nil {
		// Already restored. The leader is retrying because it missed the response, possibly after a
		// timeout.
		return nil
	}
	m.Installs.Inc()
	if m.BeforeRestore != nil {
		m.BeforeRestore()
	}
	if err := m.FSM.Restore(dir); err != nil {
		return err
	}
	m.replayed = 0
	m.recordClusterID()
	m.Restored()
	return nil
}

// fsmSnapshot is a raft.FSMSnapshot that persists itself into a directory of the snapshot store.
type fsmSnapshot struct {
	snapshot *fsm.Snapshot
	ctx      context.Context
}

func (s *fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	return snapshotstore.Persist(s.ctx, s.snapshot, sink)
}

func (s *fsmSnapshot) Release() { s.snapshot.Release() }
