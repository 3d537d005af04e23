// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// ImportStats counts the samples of an import.
type ImportStats struct {
	Added   int64
	Refused int64 // Duplicates: the series already had a sample at that timestamp.
}

// Import atomically adds blocks that PrepareImport created in dir. The files are hard-linked and
// stay in dir. Existing samples win over imported ones, and an earlier block in from wins over a
// later one.
//
// Duplicates are identified afterwards in the background. The counts are then passed to done, which
// may run on any goroutine. If Import returns an error, the stored samples are unchanged.
//
// Must be called from the apply goroutine.
func (s *Store) Import(dir string, from []blocks.Files, done func(ImportStats)) error {
	var fresh []*block
	undo := func(err error) error {
		unpin(fresh...)
		return fmt.Errorf("import blocks: %w", err)
	}
	for _, f := range from {
		b := s.takePreloaded(f.ULID)
		if b == nil {
			var err error
			if b, err = s.loadBlock(dir, f); err != nil {
				return undo(durable.MarkMissing(err)) // The proposer could open it.
			}
		}
		b.Files.Pos = s.pos
		fresh = append(fresh, b)
	}
	s.freezeIfOverlapping(fresh)
	s.active.ClearGaps()
	existing, err := s.existingQueriers(fresh)
	if err != nil {
		return undo(err)
	}
	all := &importProgress{done: done}
	all.remaining.Store(int64(len(fresh)))
	for i, b := range fresh {
		b.dedup = &importDedup{rank: s.gen.Add(1), report: all.add, existing: existing[i]}
		b.Ended = b.dedup.close
		s.changes.Begin(ChangeRange{From: b.MinTime(), To: b.MaxTime() - 1})
	}
	defer s.changes.End()
	s.mu.Lock()
	s.replaceLocked(nil, fresh)
	s.dropExpiredLocked()
	s.mu.Unlock()
	kick(s.kickDedup)
	return nil
}

// existingQueriers returns, for each block in bs, a querier over the data that already exists in
// the block's time range, including the blocks that precede it in bs.
func (s *storeState) existingQueriers(bs []*block) (qs []*storeQuerier, err error) {
	for i, b := range bs {
		q, err := s.querier(retained, b.MinTime(), b.MaxTime()-1, false)
		if err == nil {
			qs = append(qs, q)
			for _, b := range bs[:i] {
				// No lock is needed, because b is not installed yet.
				err = cmp.Or(err, q.addBlock(b.viewLocked(), s.Expiry().Removable()))
			}
		}
		if err != nil {
			for _, q := range qs {
				err = errors.Join(err, q.Close())
			}
			return nil, err
		}
	}
	return qs, nil
}

// freezeIfOverlapping freezes the active memtable if it overlaps one of the blocks in time.
// Otherwise later appends could be mistaken for samples that existed before the import.
func (s *Store) freezeIfOverlapping(bs []*block) {
	mint, maxt := s.active.Bounds()
	if slices.ContainsFunc(bs, func(b *block) bool { return b.OverlapsClosedInterval(mint, maxt) }) {
		s.Freeze()
	}
}
