// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/failpoint"
	"github.com/deucaliondb/deucalion/storage"
)

// Snapshot is the state at one log index. It holds memory and disk space until Release is called.
type Snapshot struct {
	metrics *metrics
	health  *health
	logger  *slog.Logger
	// ownSegments is scratchState.ownSegments at the time of the capture.
	ownSegments *ownSegments

	samples *storage.Snapshot
	table   *seriestable.Copy
	state   snapshot.State // Excludes the series table.
	catchUp snapshot.CatchUpState
}

// ownSegments holds the label segments that were last written from a series table, or loaded into it.
type ownSegments struct {
	list atomic.Pointer[[]snapshot.Segment]
}

func newOwnSegments(list []snapshot.Segment) *ownSegments {
	own := &ownSegments{}
	own.list.Store(&list)
	return own
}

// Snapshot captures the state as of the last published entry. It is quick, because it references
// blocks and memtables and copies the tables in memory. It must be called from the apply goroutine.
func (f *FSM) Snapshot() (*Snapshot, error) { return f.snapshotWith(f.replicated.store.Snapshot) }

// snapshotWith is like Snapshot, with the samples that capture returns.
func (f *FSM) snapshotWith(capture func() *storage.Snapshot) (*Snapshot, error) {
	if err := f.Err(); err != nil {
		return nil, err
	}
	start := time.Now()
	// List the cleanups before capturing the samples, because a cleanup that finishes in between
	// may not be reflected in them.
	cleanups := f.local.tasks.pendingCleanups()
	samples := capture()
	t := f.replicated.table.Load()
	index, term := f.Applied()
	s := &Snapshot{
		metrics: f.metrics, health: f.local.health, logger: f.logger, ownSegments: f.scratch.ownSegments,
		samples: samples, table: t.Copy(), catchUp: f.local.catchUp.get(),
	}
	s.state = snapshot.State{
		Header: snapshot.Header{
			Index:         index,
			Term:          term,
			MaxT:          f.replicated.maxT.Load(),
			Cutoff:        f.replicated.store.Cutoff(),
			StoredTo:      f.replicated.storedTo,
			NextID:        t.NextID,
			Settings:      f.Settings(),
			Requests:      slices.Clone(f.replicated.requestIDs.order),
			PendingCleans: cleanups,
			DeletesSince:  new(f.replicated.deletes.since),
			Deletes:       slices.Clone(f.replicated.deletes.list),
			MetadataSince: f.replicated.metadata.since,
			Shipped:       f.SendPositions(),
			Sum:           f.replicated.terms.sum,
			Terms:         f.Terms(),
			StampedTo:     f.MaxLocalTimestamp(),
		},
		ExemplarSource: f.replicated.exemplars.View(),
		MetadataSource: f.replicated.metadata.view(),
		Values:         f.replicated.values.copy(),
		Elections:      t.Elections.Encode(),
		Pushed:         f.local.pushed.encode(),
	}
	s.state.Header.Replicas, s.state.Header.LastReplica = t.Senders.List()
	f.metrics.snapshotHold.Observe(time.Since(start).Seconds())
	return s, nil
}

// Index returns the log index of the snapshot.
func (s *Snapshot) Index() uint64 { return s.state.Header.Index }

// Release frees the snapshot's resources. Files written by Persist are not affected.
func (s *Snapshot) Release() {
	s.samples.Release()
	s.table.Release()
}

// Persist durably writes the snapshot into dir, which must be an existing empty directory on the
// same file system as Options.Dir, because blocks are hard-linked. It may run concurrently with the
// apply goroutine and never blocks it.
func (s *Snapshot) Persist(ctx context.Context, dir string) error {
	return s.PersistAfter(ctx, dir, "")
}

// PersistAfter is like Persist, but hard-links the label segments of the snapshot in the directory
// previous instead of writing them again. That directory must not be removed meanwhile.
func (s *Snapshot) PersistAfter(ctx context.Context, dir, previous string) (err error) {
	start := time.Now()
	defer func() {
		if err != nil {
			s.metrics.snapshotFailures.Inc()
			s.health.stopOnWriteError(err)
		}
	}()
	blocks := filepath.Join(dir, snapshot.BlocksName)
	if err := os.Mkdir(blocks, 0o777); err != nil {
		return err
	}
	m := snapshot.Manifest{Version: snapshot.Version, Index: s.state.Header.Index, Term: s.state.Header.Term, CatchUp: &s.catchUp}
	s.samples.UseSeriesIDs(s.table.IDFinder())
	if m.Blocks, err = s.samples.Persist(ctx, blocks); err != nil {
		return fmt.Errorf("write blocks: %w", err)
	}
	state := s.state
	state.SeriesSource, state.Owners, state.Pairs = s.table, s.table.Owners(), s.table.Pairs()
	if m.Labels, err = s.writeLabels(ctx, &state, dir, previous); err != nil {
		return fmt.Errorf("write labels: %w", err)
	}
	if m.State, err = state.WriteContext(ctx, dir); err != nil {
		return fmt.Errorf("write state: %w", err)
	}
	failpoint.Point(failpoint.SnapshotLinked)
	if err := m.Write(dir); err != nil {
		return fmt.Errorf("write manifest: %w", err)
	}
	s.metrics.snapshotPersist.Observe(time.Since(start).Seconds())
	return durable.SyncDir(dir)
}

func (s *Snapshot) writeLabels(ctx context.Context, state *snapshot.State, dir, previous string) ([]snapshot.Segment, error) {
	onCorrupt := func(name string, err error) {
		s.metrics.corruptSegments.Inc()
		if durable.IsSystemError(err) {
			s.logger.Warn("A label segment of the last snapshot is unreadable, and is written again from memory; check the disk", "file", name, "err", err)
			return
		}
		s.logger.Warn("A label segment of the last snapshot is corrupt, and is written again from memory; check the disk", "file", name, "err", err)
	}
	written, err := state.WriteLabels(ctx, dir, snapshot.Previous{Dir: previous, Own: *s.ownSegments.list.Load(), OnCorrupt: onCorrupt})
	if err == nil {
		s.ownSegments.list.Store(&written)
	}
	return written, err
}

// Restore replaces the whole state with the snapshot in dir and publishes its index. It hard-links
// the snapshot's files and does not modify dir. The caller must have verified them; see
// snapshot.Suspects. If Restore fails, the state is unchanged. It must be called from the apply
// goroutine.
func (f *FSM) Restore(dir string) error { return f.RestoreContext(context.Background(), dir) }

// RestoreContext is like Restore, and reports its progress to ctx. It cannot be canceled.
func (f *FSM) RestoreContext(ctx context.Context, dir string) error {
	m, err := snapshot.ReadManifest(dir)
	if err != nil {
		return err
	}
	streamed := newStreamedTables()
	t, st, samples, err := f.readSnapshot(ctx, dir, m, streamed)
	if err == nil { // The level of a corrupt snapshot is meaningless.
		if err = f.decoder.checkLevel(st.Header.Settings); err != nil {
			f.local.health.stop(err)
		}
	}
	if err == nil {
		samples.Expiry, err = storedExpiry(kv.Snapshot(st.Values))
	}
	if err != nil {
		if samples != nil {
			samples.Close()
		}
		return err
	}
	h := st.Header
	find := t.Finder()
	f.replicated.store.ResetAt(h.Index, samples, h.Cutoff, func(ls labels.Labels) (labels.Labels, *storage.Ref) {
		if s := find(ls); s != nil {
			return s.Labels, s.Ref()
		}
		return ls, nil
	})
	failpoint.Point(failpoint.RestoreHalf)
	f.local.erasures.Add(1)
	f.replicated.table.Store(t)
	f.scratch.ownSegments = newOwnSegments(m.Labels)
	f.local.catchUp.update(func(s *snapshot.CatchUpState) { *s = m.CatchUpState() })
	f.restoreTables(st, streamed)
	f.local.refusals.Skip(h.Index)
	f.local.releases.Skip(h.Index)
	cleanups := h.PendingCleans
	if m.Clean {
		cleanups = append(cleanups, fmt.Sprint("catch-up-", h.Index))
	}
	for _, id := range cleanups {
		// An earlier run of this cleanup worked on blocks that have been replaced.
		f.local.tasks.results.forget(id)
		f.local.tasks.startCleanup(id)
	}
	f.Publish(h.Index, h.Term)
	f.logger.Info("Restored a snapshot", "dir", dir, "index", h.Index, "term", h.Term, "series", t.N.Load(), "blocks", len(m.Blocks))
	return nil
}

// restoreTables loads everything except the samples and the series table.
func (f *FSM) restoreTables(st *snapshot.State, streamed *streamedTables) {
	h := st.Header
	f.replicated.settings.Store(&h.Settings)
	f.replicated.maxT.Store(h.MaxT)
	f.replicated.storedTo = h.StoredTo
	f.replicated.requestIDs = recentMap[struct{}]{}
	for _, id := range h.Requests {
		f.replicated.requestIDs.add(id, struct{}{}, maxRequestIDs)
	}
	f.replicated.deletes.reset(h.Index, h.DeletesSince, h.Deletes)
	f.replicated.positions.reset(h.Shipped)
	f.replicated.terms.reset(h.Sum, h.Terms)
	f.replicated.stampedTo.Store(h.StampedTo)
	f.local.pushed.restore(st.Pushed)
	f.replicated.exemplars.Restore(h.Settings.MaxExemplars, streamed.exemplars)
	f.recountExemplarLabels()
	f.replicated.metadata.reset(h.MetadataSince, streamed.oldMetadata, streamed.youngMetadata)
	f.replicated.values.reset(st.Values)
	f.restoreEdits()
	f.replicated.minValidTime = f.lowestValidTime()
}
