// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/internal/failpoint"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// ResolveDeletesOne resolves the pending deletes of one block into in-memory tombstones, and
// reports whether any block had pending deletes. A background goroutine calls it, unless
// Options.Manual is set.
func (s *storeState) ResolveDeletesOne() (bool, error) {
	// Pick the block with the most pending deletes, so that no block starves while deletes keep
	// arriving.
	dels := func(b *block) int { return len(b.deletes) }
	return s.processBusiestBlock(dels, func(b *block) error { return s.resolveDeletes(b, nil) })
}

// DeduplicateOne finds the duplicate samples of one imported block and hides them with tombstones.
// It reports whether any block was waiting for this. A background goroutine calls it, unless
// Options.Manual is set.
func (s *storeState) DeduplicateOne() (bool, error) {
	return s.processBusiestBlock(func(b *block) int {
		if b.dedup == nil {
			return 0
		}
		return 1
	}, s.deduplicate)
}

// processBusiestBlock calls do on the block for which todo returns the highest count. It reports
// whether any block had a positive count.
func (s *storeState) processBusiestBlock(todo func(*block) int, do func(*block) error) (bool, error) {
	s.mu.RLock()
	var busiest *block
	for _, b := range s.blocks {
		if n := todo(b); n > 0 && (busiest == nil || n > todo(busiest)) {
			busiest = b
		}
	}
	if busiest == nil || s.closed {
		s.mu.RUnlock()
		return false, nil
	}
	busiest.Pin()
	s.mu.RUnlock()
	defer busiest.Unpin()
	return true, do(busiest)
}

// deduplicate resolves the duplicates of b into tombstones, if b is an imported block for which
// that has not happened yet. It uninstalls a block that contains only duplicates.
func (s *storeState) deduplicate(b *block) error {
	s.mu.RLock()
	d := b.dedup
	s.mu.RUnlock()
	if d == nil {
		return nil
	}
	s.opts.onDisk()
	blocks.WritePosition(b.Dir(), b.Files.Pos) // Import has set the position, but must not wait for the disk.
	found, err := d.find(s.ctx, b.Block.Block)
	if err != nil {
		return err
	}
	if err := s.resolveDeletes(b, found); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if d.added == 0 && slices.Contains(s.blocks, b) {
		s.replaceLocked([]*block{b}, nil)
	}
	kick(s.kickCompact)
	return nil
}

// resolveDeletes turns the pending deletes of b into tombstones. If the duplicates of b have just
// been found, they are passed in dup and become tombstones too.
func (s *storeState) resolveDeletes(b *block, dup seriesIntervals) error {
	b.resolveMu.Lock()
	defer b.resolveMu.Unlock()
	s.mu.RLock()
	old := b.deleteState
	s.mu.RUnlock()
	if len(old.deletes) == 0 && dup == nil {
		return nil
	}
	s.opts.onDisk()
	tombs, err := computeTombstones(s.ctx, b.Block.Block, old, dup)
	if err != nil {
		return err
	}
	failpoint.Point(failpoint.DeleteHalf)
	s.mu.Lock()
	defer s.mu.Unlock()
	b.tombs, b.deletes = tombs, slices.Clone(b.deletes[len(old.deletes):])
	if dup != nil {
		b.dedup = nil
	}
	s.drained.Broadcast()
	if tombs != old.tombs {
		kick(s.kickCompact)
	}
	return nil
}

// source returns the block with tombstones for all of its hidden samples and for the additional
// deletes in more.
func (h blockView) source(ctx context.Context, more ...Deletion) (x blocks.Source, err error) {
	x.Block = h.b.Block
	dup, err := h.dedup.find(ctx, x.Block.Block)
	if err == nil {
		h.deletes = slices.Concat(h.deletes, more)
		x.Dead, err = computeTombstones(ctx, x.Block.Block, h.deleteState, dup)
	}
	return x, err
}

// computeTombstones returns the union of the tombstones in g, the duplicates in dup, and the
// intervals that the pending deletes in g match in b. It only reads the index.
func computeTombstones(ctx context.Context, b *blockfile.Block, g deleteState, dup seriesIntervals) (*blocks.Tombstones, error) {
	more := tombstones.NewMemTombstones()
	for ref, ivs := range dup {
		blockfile.AddTombstones(more, ref, ivs...)
	}
	ir, err := b.Index()
	if err != nil {
		return nil, err
	}
	defer ir.Close()
	for _, d := range overlappingDeletes(g.deletes, b.MinTime(), b.MaxTime()-1) {
		if err := d.addTombstones(ctx, more, ir); err != nil {
			return nil, fmt.Errorf("find the series of a delete: %w", err)
		}
	}
	if more.Total() == 0 {
		return g.tombs, nil
	}
	return blocks.NewTombstones(g.tombs, more), nil
}

func (d Deletion) addTombstones(ctx context.Context, out *tombstones.MemTombstones, ir tsdb.IndexReader) error {
	p := d.Postings(ctx, ir)
	var sb labels.ScratchBuilder
	var chks []chunks.Meta
	for p.Next() {
		if err := progress.Advance(ctx); err != nil {
			return err
		}
		if err := ir.Series(p.At(), &sb, &chks); err != nil {
			return err
		}
		if slices.ContainsFunc(chks, func(c chunks.Meta) bool { return c.OverlapsClosedInterval(d.Mint, d.Maxt) }) {
			// Clamp to the series' samples, as Prometheus does.
			blockfile.AddTombstones(out, p.At(), tombstones.Interval{
				Mint: max(d.Mint, chks[0].MinTime),
				Maxt: min(d.Maxt, chks[len(chks)-1].MaxTime),
			})
		}
	}
	return p.Err()
}
