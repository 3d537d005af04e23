// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"io"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
	"github.com/deucaliondb/deucalion/storage/memtable"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// Snapshot is a point-in-time view of a Store. It holds references to blocks and memtables until
// Release is called. It is not safe for concurrent use.
type Snapshot struct {
	s      *storeState
	blocks []blockView
	mems   []frozenView // Frozen memtables that the snapshot has not flushed yet.
	active *activeView  // Nil if the active memtable was empty or was frozen for the snapshot.
	cutoff int64
	expiry *Expiry
	once   sync.Once
}

// frozenView is a frozen memtable with the deletes that it had when the snapshot was taken.
type frozenView struct {
	m       *memtableTier
	deletes []Deletion
}

// activeView is the content of the active memtable when the snapshot was taken.
type activeView struct {
	m     *memtableTier
	mark  *memtable.Mark
	files blocks.Files
	idOf  func(labels.Labels) uint64 // See Snapshot.UseSeriesIDs.
}

func (v *activeView) write(ctx context.Context, w io.Writer) error {
	if v.idOf == nil {
		return v.mark.Write(ctx, w)
	}
	return v.mark.WriteWithIDs(ctx, w, v.idOf)
}

// Snapshot returns a point-in-time view of all samples without copying them. It freezes the active
// memtable if that is worth flushing, and otherwise leaves it active. Callers that need all samples
// in blocks, such as users of PersistLinked, PersistClean and Snapshot.ExactQuerier, must call Freeze
// first. Must be called from the apply goroutine.
func (s *Store) Snapshot() *Snapshot {
	p := &Snapshot{s: s.storeState, cutoff: s.cutoff.Load(), expiry: s.Expiry()}
	if m := s.active; !m.Empty() && !m.worthFlushing() {
		if mark := m.Mark(); mark != nil {
			m.acquire()
			mint, maxt := m.Bounds()
			p.active = &activeView{m: m, mark: mark, files: blocks.Files{MinTime: mint, MaxTime: maxt + 1, Pos: s.pos}}
		}
	}
	if p.active == nil {
		s.Freeze()
	}
	p.hold(func(_, _ int64) bool { return true })
	return p
}

// PartialSnapshot returns a point-in-time view for Snapshot.ExactQuerier. It only holds the blocks
// and memtables whose closed time range is wanted, and only freezes the active memtable if that is
// one of them. Must be called from the apply goroutine.
func (s *Store) PartialSnapshot(wanted func(mint, maxt int64) bool) *Snapshot {
	if wanted(s.active.Bounds()) {
		s.Freeze()
	}
	p := &Snapshot{s: s.storeState, cutoff: s.cutoff.Load(), expiry: s.Expiry()}
	p.hold(wanted)
	return p
}

// hold adds the wanted blocks and frozen memtables to the snapshot.
func (p *Snapshot) hold(wanted func(mint, maxt int64) bool) {
	s := p.s
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, b := range s.blocks {
		if wanted(b.MinTime(), b.MaxTime()-1) {
			b.Pin()
			p.blocks = append(p.blocks, b.viewLocked())
		}
	}
	for _, m := range s.frozen {
		if wanted(m.Bounds()) {
			m.acquire()
			p.mems = append(p.mems, frozenView{m, m.deletes})
		}
	}
}

// Expiry returns the retention policy at the time of the snapshot.
func (p *Snapshot) Expiry() *Expiry { return p.expiry }

// Release drops the snapshot's references. It does not remove files written by Persist.
func (p *Snapshot) Release() {
	p.once.Do(func() {
		for _, h := range p.blocks {
			h.b.Unpin()
		}
		for _, f := range p.mems {
			f.m.release()
		}
		if p.active != nil {
			p.active.mark.Release()
			p.active.m.release()
		}
	})
}

// FlushContext writes the snapshot's frozen memtables to blocks and releases them. The snapshot
// cannot rely on background flushes, because the store forgets these memtables on ResetAt.
// Canceling ctx ends the wait, but not the running flush, which the store needs too.
func (p *Snapshot) FlushContext(ctx context.Context) error {
	for len(p.mems) > 0 {
		f := p.mems[0]
		var written []*blocks.Block
		flush := func() (err error) {
			written, err = p.s.flushMemtable(f.m)
			return p.s.reportWriteError(err)
		}
		f.m.acquire()
		if err := p.s.await(ctx, flush, f.m.release); err != nil {
			return err
		}
		for _, b := range written {
			b.Pin()
			p.blocks = append(p.blocks, newBlock(b, f.deletes).viewLocked())
		}
		f.m.release()
		p.mems = p.mems[1:]
	}
	return nil
}

// Persist writes the snapshot as blocks to dst and returns their files with checksums. dst must be
// an existing directory on the same file system as the store.
//
// Frozen memtables are flushed first, and blocks are hard-linked and not copied. The active
// memtable is written as a memtable file, which only Load and LinkBlock can read. Everything under
// dst is synced when Persist returns. It must not be called from the apply goroutine.
func (p *Snapshot) Persist(ctx context.Context, dst string) ([]blocks.Files, error) {
	return p.persist(ctx, dst, nil, linkWithTombstones)
}

// UseSeriesIDs makes Persist write the IDs that idOf returns to the memtable file, instead of labels.
// idOf returns 0 for a series whose labels the caller does not store. Only LoadWithIDs and
// CopyMemtable can read such a file.
func (p *Snapshot) UseSeriesIDs(idOf func(labels.Labels) uint64) {
	if p.active != nil {
		p.active.idOf = idOf
	}
}

// PersistClean is like Persist, but rewrites blocks so that deleted and expired samples are
// physically removed. Use it for programs that ignore tombstones, such as Thanos.
func (p *Snapshot) PersistClean(ctx context.Context, dst string) ([]blocks.Files, error) {
	return p.persist(ctx, dst, p.expiredSamples(), p.s.rewriteForSnapshot)
}

// expiredSamples returns deletes for the samples that only the retention hides.
func (p *Snapshot) expiredSamples() []Deletion {
	dels := p.expiry.Deletes()
	if p.cutoff != NoTime {
		dels = append(dels, Deletion{Mint: NoTime, Maxt: p.cutoff - 1, Selectors: [][]*labels.Matcher{allSeries}})
	}
	return dels
}

// PersistCompatible is like PersistClean, but drops start timestamps and only writes chunk
// encodings that every version of Prometheus and Thanos can read.
func (p *Snapshot) PersistCompatible(ctx context.Context, dst string) error {
	written, err := p.PersistClean(ctx, dst)
	if err != nil {
		return err
	}
	var total int64
	for _, f := range written {
		total += f.Bytes()
	}
	step := progress.Begin(ctx, "Converting chunks to XOR", total, progress.Bytes)
	defer step.End()
	for _, f := range written {
		if err := p.s.makeCompatible(ctx, f.Dir(dst)); err != nil {
			return p.s.reportWriteError(err)
		}
		step.Add(f.Bytes())
	}
	return p.s.reportWriteError(addEmptyTombstones(ctx, dst, written))
}

// blockSaver saves a block that has tombstones below dst. It may return no files if no sample is left.
type blockSaver func(ctx context.Context, x blocks.Source, dst string) (blocks.Files, error)

func linkWithTombstones(_ context.Context, x blocks.Source, dst string) (blocks.Files, error) {
	return x.Files.Link(x.Dir(), dst, x.Dead)
}

func (s *storeState) rewriteForSnapshot(ctx context.Context, x blocks.Source, dst string) (f blocks.Files, err error) {
	err = s.withSpace(diskbudget.Snapshot, x.Size(), dst, func() (err error) {
		f, err = s.folder.Compact(ctx, dst, x)
		return err
	})
	return f, err
}

func (p *Snapshot) persist(ctx context.Context, dst string, dels []Deletion, withTombstones blockSaver) (out []blocks.Files, err error) {
	if err := p.FlushContext(ctx); err != nil {
		return nil, err
	}
	step := progress.Begin(ctx, "Saving the snapshot", int64(len(p.blocks)), "blocks")
	defer step.End()
	for _, h := range p.blocks {
		if err := errors.Join(ctx.Err(), p.s.ctx.Err()); err != nil {
			return nil, err
		}
		x, err := p.source(ctx, h, dels)
		f := h.b.Files
		switch {
		case err != nil:
		case x.Dead.N > 0:
			f, err = withTombstones(ctx, x, dst)
		default:
			f, err = f.Link(h.b.Dir(), dst, x.Dead)
		}
		if err != nil {
			p.s.suspects.record(h.b.Block, err)
			return nil, p.s.reportCorruption(p.s.reportWriteError(err))
		}
		if len(f.Files) > 0 {
			out = append(out, f)
		}
		step.Add(1)
	}
	if p.active != nil {
		f, err := writeMemFile(ctx, dst, p.active.write, p.active.files)
		if err != nil {
			return nil, p.s.reportWriteError(err)
		}
		out = append(out, f)
	}
	return out, p.s.reportWriteError(durable.SyncDirs(dst))
}

// source is like h.source, but also stops waiting for the background deduplication of an imported
// block when ctx is done.
func (p *Snapshot) source(ctx context.Context, h blockView, dels []Deletion) (blocks.Source, error) {
	if h.dedup != nil {
		findDuplicates := func() error {
			_, err := h.dedup.find(p.s.ctx, h.b.Block.Block) // It keeps the result.
			return err
		}
		h.b.Pin()
		if err := p.s.await(ctx, findDuplicates, h.b.Unpin); err != nil {
			return blocks.Source{}, err
		}
	}
	return h.source(ctx, dels...)
}

// ExactQuerier is like Store.ExactQuerier, but reads the snapshot. FlushContext must be called first.
func (p *Snapshot) ExactQuerier(mint, maxt int64) (storage.Querier, error) {
	q := &storeQuerier{Querier: querier.Querier{MinTime: max(mint, p.cutoff), MaxTime: maxt, Exact: true, Note: unchanged}}
	for _, h := range p.blocks {
		if err := q.addBlock(h, p.expiry); err != nil {
			return nil, errors.Join(err, q.Close())
		}
	}
	return q, nil
}
