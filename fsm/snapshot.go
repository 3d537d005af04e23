// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/fsm/table"
	"github.com/deucaliondb/deucalion/internal/testkit/fault"
	"github.com/deucaliondb/deucalion/internal/testkit/plant"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage"
)

// Snapshot is the state at one log index. It holds memory and disk space until
// Release.
type Snapshot struct {
	f       *FSM
	samples *storage.Snapshot
	table   *table.Copy
	state   snapshot.State // without the table
}

// Snapshot takes hold of the state as of the newest published entry. It takes
// milliseconds: blocks and memtables are referenced, tables are copied in memory.
// Applier only.
func (f *FSM) Snapshot() (*Snapshot, error) {
	if err := f.Err(); err != nil {
		return nil, err
	}
	start := time.Now()
	cleans := f.tasks.pendingCleans() // before the samples: one that ends meanwhile may have come too late for them
	samples := f.store.Snapshot()
	t := f.table.Load()
	index, term := f.Applied()
	s := &Snapshot{f: f, samples: samples, table: t.Copy(), state: snapshot.State{
		Header: snapshot.Header{
			Index: index, Term: term, MaxT: f.maxT.Load(), Cutoff: f.store.Cutoff(), StoredTo: f.storedTo,
			NextID: t.NextID, Settings: f.Settings(), Requests: slices.Clone(f.requests.order), PendingCleans: cleans,
			DeletesSince: new(f.deletes.since), Deletes: slices.Clone(f.deletes.list), MetadataSince: f.metadataMap.since, Shipped: f.Shipped(),
			Sum: f.terms.sum, Terms: f.Terms(), StampedTo: f.StampedTo(),
		},
		Exemplars: f.Ring.Copy(), Metadata: f.metadataMap.copy(), Values: f.values.copy(),
	}}
	s.state.Header.Replicas, s.state.Header.LastReplica = t.Senders.List()
	f.m.snapshotHold.Observe(time.Since(start).Seconds())
	return s, nil
}

// Index is the log index of the state.
func (s *Snapshot) Index() uint64 { return s.state.Header.Index }

// Release frees what the snapshot holds. What Persist wrote stays.
func (s *Snapshot) Release() {
	s.samples.Release()
	s.table.Release()
}

// whole returns the state with its table. Not after Release.
func (s *Snapshot) whole() *snapshot.State {
	state := s.state
	state.Series, state.Owners = s.table.List()
	state.Pairs = s.table.Pairs()
	return &state
}

// Persist writes the snapshot into dir, an existing empty directory on the file
// system of the FSM's. Blocks are hard-linked. When it returns all is on disk.
// It may run beside the applier, which it never holds up.
func (s *Snapshot) Persist(ctx context.Context, dir string) (err error) {
	start := time.Now()
	defer func() {
		if err != nil {
			s.f.m.snapshotFailures.Inc()
			s.f.NoteWriteError(err)
		}
	}()
	blocks := filepath.Join(dir, snapshot.BlocksName)
	if err := os.Mkdir(blocks, 0o777); err != nil {
		return err
	}
	m := snapshot.Manifest{Index: s.state.Header.Index, Term: s.state.Header.Term}
	if m.Blocks, err = s.samples.Persist(ctx, blocks); err != nil {
		return fmt.Errorf("write blocks: %w", err)
	}
	state := s.whole() // no sooner: it takes memory for each series
	m.Version = state.Version()
	if m.State, err = state.Write(dir); err != nil {
		return fmt.Errorf("write state: %w", err)
	}
	fault.Point(fault.SnapshotLinked)
	if err := m.Write(dir); err != nil {
		return fmt.Errorf("write manifest: %w", err)
	}
	s.f.m.snapshotPersist.Observe(time.Since(start).Seconds())
	return durable.SyncDir(dir)
}

// Restore replaces all state by that of the snapshot in dir and publishes its
// index. The directory is hard-linked from, not changed. The caller has compared its files with their checksums, see snapshot.Verify. On an error the
// state is what it was. Applier only.
func (f *FSM) Restore(dir string) error {
	m, err := snapshot.ReadManifest(dir)
	if err != nil {
		return err
	}
	var samples *storage.Content
	var unread error
	var reading sync.WaitGroup // the two parts take about as long
	reading.Go(func() { samples, unread = f.store.Load(filepath.Join(dir, snapshot.BlocksName), m.Blocks) })
	t, st, err := f.readState(dir, m)
	reading.Wait()
	err = cmp.Or(unread, err)
	if err == nil { // what is damaged may tell any level
		if err = f.checkLevel(st.Header.Settings); err != nil {
			f.stop(err)
		}
	}
	if err != nil {
		if samples != nil {
			samples.Close()
		}
		return err
	}
	h := st.Header
	f.store.Reset(samples, h.Cutoff, func(ls labels.Labels) (labels.Labels, *storage.Ref) {
		if s := t.ByLabels(ls); s != nil {
			return s.Labels, s.Ref()
		}
		return ls, nil
	})
	fault.Point(fault.RestoreHalf)
	f.erased.Add(1)
	if !plant.RestoreKeepsTables || f.table.Load().N.Load() == 0 {
		f.table.Store(t)
	}
	f.adopt(st)
	f.refusals.Skip(h.Index)
	cleans := h.PendingCleans
	if m.Clean {
		cleans = append(cleans, fmt.Sprint("catch-up-", h.Index))
	}
	for _, id := range cleans {
		f.tasks.outcomes.forget(id) // what this node did of it, it did to blocks that are gone
		f.tasks.clean(id)
	}
	f.Publish(h.Index, h.Term)
	f.log.Info("Restored a snapshot", "dir", dir, "index", h.Index, "term", h.Term, "series", t.N.Load(), "blocks", len(m.Blocks))
	return nil
}

// adopt makes all of a state this one's, but for the samples and their series.
func (f *FSM) adopt(st *snapshot.State) {
	h := st.Header
	f.settings.Store(&h.Settings)
	f.maxT.Store(h.MaxT)
	f.storedTo = h.StoredTo
	f.requests = recent[struct{}]{}
	for _, id := range h.Requests {
		f.requests.add(id, struct{}{}, requestMemory)
	}
	f.deletes.reset(h.Index, h.DeletesSince, h.Deletes)
	f.positions.reset(h.Shipped)
	f.terms.reset(h.Sum, h.Terms)
	f.stampedTo.Store(h.StampedTo)
	f.Ring.Reset(h.Settings.MaxExemplars, st.Exemplars)
	f.metadataMap.reset(h.MetadataSince, st.Metadata)
	f.values.reset(st.Values)
	f.minValidTime = f.lowestValidTime()
}

// readState reads all but the samples.
func (f *FSM) readState(dir string, m snapshot.Manifest) (*table.Table, *snapshot.State, error) {
	t := table.New(f.sums, f.opts.classes)
	st, err := snapshot.ReadState(dir, t.Restore)
	if err != nil {
		return nil, nil, err
	}
	h := st.Header
	t.NextID = h.NextID
	if h.Index != m.Index || h.Term != m.Term {
		return nil, nil, fmt.Errorf("%w: manifest and state are of index %d and %d", snapshot.ErrUnusable, m.Index, h.Index)
	}
	t.Senders.Reset(h.Replicas, h.LastReplica)
	return t, st, errors.Join(t.ResetOwners(st.Owners), t.ResetPairs(st.Pairs))
}
