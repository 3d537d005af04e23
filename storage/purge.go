// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"fmt"

	"github.com/deucaliondb/deucalion/storage/compaction"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

// dueAt returns the cutoff at which a retention rule causes a rewrite of the block. That is its end,
// except that a large block is split earlier.
func (b *block) dueAt() int64 { return min(b.MaxTime(), b.MinTime()+compaction.ExpirySpan+1) }

// nextPurge returns the rewrite of the oldest block that has series for which a retention rule has
// become due, and that fits on the disk. s.compactMu must be held.
func (s *Store) nextPurge(from []*block) (*rewrite, error) {
	e := s.Expiry().Removable()
	for _, b := range from {
		needed, err := s.needsPurge(b, e)
		if err != nil {
			backOff(b)
			return nil, fmt.Errorf("find expired series in block %s: %w", b.Dir(), err)
		}
		if !needed {
			continue
		}
		r := s.reservePurge(b, e)
		if r != nil {
			return r, nil
		}
		s.retryLater()
	}
	return nil, nil
}

// needsPurge reports whether a rule that is due applies to a series of b. If so, it updates
// b.purgeSize. It remembers either result, so that a postponed purge does not read the index again.
func (s *Store) needsPurge(b *block, e *Expiry) (bool, error) {
	due, stamp := e.Due(b.dueAt())
	alreadyPurged := stamp == b.purged.Load()
	if len(due) == 0 || alreadyPurged {
		return false, nil
	}
	view := s.viewOf(b)
	alreadyMeasured := b.purgeSize.rules == stamp && b.purgeSize.tombs == view.tombs
	if alreadyMeasured {
		return true, nil
	}
	applies, err := s.anyApplies(due, b)
	switch {
	case err != nil:
		return false, err
	case !applies:
		b.purged.Store(stamp)
		return false, nil
	}
	source, err := view.source(s.ctx, due...)
	if err != nil {
		return false, err
	}
	size, err := sizeOf(s.ctx, source)
	if err != nil {
		return false, err
	}
	b.purgeSize = measurement{Size: size, tombs: view.tombs, rules: stamp}
	return true, nil
}

// reservePurge returns the rewrite of b, or nil if it does not fit on the disk. Each part of a split
// may repeat the whole index, so a block is split into fewer parts if space is short.
func (s *Store) reservePurge(b *block, e *Expiry) *rewrite {
	// The first two times enclose the cutoff. Without them, the output would be due again at once.
	const minSplits = 2
	size := b.purgeSize.Size
	splitAt := compaction.SplitTimes(compaction.Block{MinTime: b.MinTime(), MaxTime: b.MaxTime()}, e.cutoffs())
	perSplit := min(size.IndexBytes, size.LiveBytes())
	affordable := (s.disk.Available() - spaceToWrite(size)) / perSplit
	splits := min(int64(len(splitAt)), max(affordable, minSplits))
	reserved, err := s.disk.ReserveToCleanUp(diskbudget.Cleanup, spaceToWrite(size)+splits*perSplit)
	if err != nil { // The budget has reported the shortage.
		return nil
	}
	return &rewrite{sources: []*block{b}, splitAt: splitAt[:splits], reserved: reserved, done: s.metrics.purgedBlocks}
}

func (s *Store) anyApplies(dels []Deletion, b *block) (bool, error) {
	s.opts.onDisk()
	ir, err := b.Index()
	if err != nil {
		return false, err
	}
	defer ir.Close()
	return AnyApplies(s.ctx, dels, ir)
}
