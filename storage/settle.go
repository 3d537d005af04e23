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

	"github.com/deucaliondb/deucalion/internal/testkit/fault"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// settler finds out which samples of the blocks do not count: by deletes, and of imported blocks by what others have.
type settler struct{ *layout }

// SettleOne finds the series of one block that deletes concern, and notes them in its tombstones, which stay in memory; it
// reports whether there was a block with such deletes. The settler calls it; with Options.Manual the caller may.
func (s settler) SettleOne() (bool, error) {
	dels := func(b *block) int { return len(b.dels) } // each has its turn, also while deletes go on coming
	return s.doMost(dels, func(b *block) error { return s.settle(b, nil) })
}

// CompareOne finds out which samples of one imported block have no effect, and hides them for good; it reports whether
// there was such a block. A goroutine of the store calls it; with Options.Manual the caller may.
func (s settler) CompareOne() (bool, error) {
	return s.doMost(func(b *block) int {
		if b.doubt == nil {
			return 0
		}
		return 1
	}, s.compare)
}

// doMost calls do for the block that has the most todo; it reports whether one had any.
func (s settler) doMost(todo func(*block) int, do func(*block) error) (bool, error) {
	s.mu.RLock()
	var most *block
	for _, b := range s.blocks {
		if n := todo(b); n > 0 && (most == nil || n > todo(most)) {
			most = b
		}
	}
	if most == nil || s.closed {
		s.mu.RUnlock()
		return false, nil
	}
	most.Pin()
	s.mu.RUnlock()
	defer most.Unpin()
	return true, do(most)
}

// compare finds out which samples of b are duplicates, if it is not known yet.
func (s settler) compare(b *block) error {
	s.mu.RLock()
	d := b.doubt
	s.mu.RUnlock()
	if d == nil {
		return nil
	}
	s.opts.onDisk()
	found, err := d.find(s.ctx, b.Block.Block)
	if err != nil {
		return s.noteDamage(durable.MarkDamage(s.noteReadError(err)))
	}
	if err := s.settle(b, found); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if d.added == 0 && slices.Contains(s.blocks, b) {
		s.replaceLocked([]*block{b}, nil)
	}
	kick(s.kickMerge)
	return nil
}

// settle brings the tombstones of b up to date. dup are its duplicates, if it is an import of which they have just been found.
func (s settler) settle(b *block, dup intervals) error {
	b.settling.Lock()
	defer b.settling.Unlock()
	s.mu.RLock()
	old := b.gone
	s.mu.RUnlock()
	if len(old.dels) == 0 && dup == nil {
		return nil
	}
	s.opts.onDisk()
	dead, err := deleted(s.ctx, b.Block.Block, old, dup)
	if err != nil {
		return s.noteDamage(err)
	}
	fault.Point(fault.DeleteHalf)
	s.mu.Lock()
	defer s.mu.Unlock()
	b.dead, b.dels = dead, slices.Clone(b.dels[len(old.dels):])
	if dup != nil {
		b.doubt = nil
	}
	s.drained.Broadcast()
	return nil
}

// source returns the block as it is to be read without all that is gone of it, and that more deletes hit.
func (h held) source(ctx context.Context, more ...Deletion) (x blocks.Source, err error) {
	x.Block = h.b.Block
	dup, err := h.doubt.find(ctx, x.Block.Block)
	if err == nil {
		h.dels = slices.Concat(h.dels, more)
		x.Dead, err = deleted(ctx, x.Block.Block, h.gone, dup)
	}
	return x, err
}

// deleted returns the tombstones of b with its duplicates and with what the deletes hit. It reads the index alone.
func deleted(ctx context.Context, b *tsdb.Block, g gone, dup intervals) (*blocks.Tombstones, error) {
	more := tombstones.NewMemTombstones()
	for ref, ivs := range dup {
		more.AddInterval(ref, ivs...)
	}
	ir, err := b.Index()
	if err != nil {
		return nil, err
	}
	defer ir.Close()
	for _, d := range within(g.dels, b.MinTime(), b.MaxTime()-1) {
		for _, ms := range d.Selectors {
			if err := d.addTo(ctx, more, ir, ms); err != nil {
				return nil, fmt.Errorf("delete from block %s: %w", b.Dir(), durable.MarkDamage(err))
			}
		}
	}
	if more.Total() == 0 {
		return g.dead, nil
	}
	return blocks.NewTombstones(g.dead, more), nil
}

func (d Deletion) addTo(ctx context.Context, out *tombstones.MemTombstones, ir tsdb.IndexReader, ms []*labels.Matcher) error {
	p, err := tsdb.PostingsForMatchers(ctx, ir, slices.Clone(ms)...) // it sorts them
	if err != nil {
		return err
	}
	var sb labels.ScratchBuilder
	var chks []chunks.Meta
	for p.Next() {
		if err := ir.Series(p.At(), &sb, &chks); err != nil {
			return err
		}
		if slices.ContainsFunc(chks, func(c chunks.Meta) bool { return c.OverlapsClosedInterval(d.Mint, d.Maxt) }) {
			// Not beyond the samples: Intervals.Add panics on a second interval that ends at the largest int64.
			out.AddInterval(p.At(), tombstones.Interval{Mint: max(d.Mint, chks[0].MinTime), Maxt: min(d.Maxt, chks[len(chks)-1].MaxTime)})
		}
	}
	return p.Err()
}
