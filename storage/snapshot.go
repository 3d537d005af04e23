// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"math"
	"sync"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/mem"
	"github.com/deucaliondb/deucalion/storage/view"
)

// Snapshot holds the samples of one moment, by references, until Release. One goroutine at a time may use it.
type Snapshot struct {
	s      *layout
	blocks []held
	mems   []frozenAt // that are not in blocks yet
	live   *live      // may be nil
	cutoff int64
	once   sync.Once
}

// frozenAt is a frozen memtable with the deletes that it had.
type frozenAt struct {
	m    *memtable
	dels []Deletion
}

// live is what the active memtable has at the moment of a snapshot.
type live struct {
	m     *memtable
	mark  *mem.Mark
	files blocks.Files
}

// Snapshot takes hold of all samples. It copies nothing. The active memtable stays active until a flush is worth it. Who needs
// all samples in blocks calls Freeze first: PersistClean and ExactQuerier do. Applier only.
func (s *Store) Snapshot() *Snapshot {
	p := &Snapshot{s: s.layout, cutoff: s.cutoff.Load()}
	if m := s.active; !m.Empty() && !m.ripe() {
		if mark := m.Mark(); mark != nil {
			m.acquire()
			mint, maxt := m.Bounds()
			p.live = &live{m, mark, blocks.Files{MinTime: mint, MaxTime: maxt + 1, Pos: s.pos}}
		}
	}
	if p.live == nil {
		s.Freeze()
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, b := range s.blocks {
		b.Pin()
		p.blocks = append(p.blocks, b.heldLocked())
	}
	for _, m := range s.frozen {
		m.acquire()
		p.mems = append(p.mems, frozenAt{m, m.dels})
	}
	return p
}

// Release gives up what the snapshot holds. What Persist made stays.
func (p *Snapshot) Release() {
	p.once.Do(func() {
		for _, h := range p.blocks {
			h.b.Unpin()
		}
		for _, f := range p.mems {
			f.m.release()
		}
		if p.live != nil {
			p.live.mark.Release()
			p.live.m.release()
		}
	})
}

// Flush makes blocks of the frozen memtables, and gives up their memory. It is not left to the flusher, which after a Reset no longer knows them.
func (p *Snapshot) Flush() error {
	for len(p.mems) > 0 {
		f := p.mems[0]
		made, err := p.s.flushed(f.m)
		if err != nil {
			return p.s.noteWriteError(err)
		}
		for _, b := range made {
			b.Pin()
			p.blocks = append(p.blocks, newBlock(b, f.dels).heldLocked())
		}
		f.m.release()
		p.mems = p.mems[1:]
	}
	return nil
}

// Persist puts the samples as blocks into dst, an existing directory on the
// same file system, and returns their files with checksums. Frozen memtables are
// flushed for it; data that is in blocks already is linked, not copied. What is in the
// active memtable gets into a block that only Reset and LinkBlock know. When it
// returns, everything below dst is on disk. Not for the applier's goroutine.
func (p *Snapshot) Persist(ctx context.Context, dst string) ([]blocks.Files, error) {
	return p.persist(ctx, dst, nil, false)
}

// PersistClean is Persist for other readers of the directory: deleted and
// expired samples are really gone from its blocks. (A stock Prometheus knows no
// cutoff, and panics on a series with two tombstones, see hidden.)
func (p *Snapshot) PersistClean(ctx context.Context, dst string) ([]blocks.Files, error) {
	if p.cutoff == NoTime {
		return p.persist(ctx, dst, nil, true)
	}
	all := []*labels.Matcher{labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")}
	return p.persist(ctx, dst, []Deletion{{math.MinInt64, p.cutoff - 1, [][]*labels.Matcher{all}}}, true)
}

// PersistCommon is PersistClean in chunks that every version of Prometheus and Thanos reads, without start timestamps.
func (p *Snapshot) PersistCommon(ctx context.Context, dst string) error {
	made, err := p.PersistClean(ctx, dst)
	for i := 0; err == nil && i < len(made); i++ {
		err = p.s.noteWriteError(makeCommon(ctx, made[i].Dir(dst)))
	}
	return err
}

func (p *Snapshot) persist(ctx context.Context, dst string, dels []Deletion, clean bool) (out []blocks.Files, err error) {
	if err := p.Flush(); err != nil {
		return nil, err
	}
	for _, h := range p.blocks {
		if err := errors.Join(ctx.Err(), p.s.ctx.Err()); err != nil {
			return nil, err
		}
		x, err := h.source(ctx, dels...)
		f := h.b.Files
		switch {
		case err != nil:
		case clean && x.Dead.N > 0:
			f, err = p.s.files.Merge(ctx, dst, x)
		default:
			f, err = f.Link(h.b.Dir(), dst, x.Dead)
		}
		if err != nil {
			return nil, p.s.noteDamage(p.s.noteWriteError(err))
		}
		if len(f.Files) > 0 {
			out = append(out, f)
		}
	}
	if p.live != nil {
		f, err := writeMemFile(ctx, dst, p.live.mark, p.live.files)
		if err != nil {
			return nil, p.s.noteWriteError(err)
		}
		out = append(out, f)
	}
	return out, p.s.noteWriteError(durable.SyncTree(dst))
}

// ExactQuerier is Store.ExactQuerier over the snapshot, after Flush.
func (p *Snapshot) ExactQuerier(mint, maxt int64) (storage.Querier, error) {
	q := &querier{Querier: view.Querier{MinTime: max(mint, p.cutoff), MaxTime: maxt, Exact: true, Note: p.s.noteReadError}}
	for _, h := range p.blocks {
		if err := q.addHeld(h); err != nil {
			return nil, errors.Join(err, q.Close())
		}
	}
	return q, nil
}
