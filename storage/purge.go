// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"fmt"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/plan"
)

// dueAt returns the cutoff at which a retention rule causes a rewrite of the block. That is its end,
// except that a large block is split earlier.
func (b *block) dueAt() int64 { return min(b.MaxTime(), b.MinTime()+plan.ExpirySpan+1) }

// purgeOne examines the oldest block for which a retention rule has become due, and rewrites it if
// the rule applies to any of its series. It reports whether there was such a block. s.compactMu
// must be held.
func (s *Store) purgeOne() (bool, error) {
	e := s.Expiry().Removable()
	if len(e.Policy()) == 0 {
		return false, nil
	}
	all := s.pinBlocks()
	i := slices.IndexFunc(all, func(b *block) bool {
		due, stamp := e.Due(b.dueAt())
		return len(due) > 0 && stamp != b.purged.Load()
	})
	if i < 0 {
		unpin(all...)
		return false, nil
	}
	b := all[i]
	unpin(slices.Delete(all, i, i+1)...)
	defer b.Unpin()

	due, stamp := e.Due(b.dueAt())
	switch applies, err := s.anyApplies(due, b); {
	case err != nil:
		return true, fmt.Errorf("find expired series in block %s: %w", b.Dir(), s.reportCorruption(durable.MarkCorruption(s.reportReadError(err))))
	case !applies:
		b.purged.Store(stamp)
		return true, nil
	}
	splitAt := plan.SplitTimes(plan.Block{MinTime: b.MinTime(), MaxTime: b.MaxTime()}, e.cutoffs())
	if err := s.reportWriteError(s.compact([]ulid.ULID{b.Files.ULID}, splitAt...)); err != nil {
		return true, err
	}
	s.metrics.purgedBlocks.Inc()
	return true, nil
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
