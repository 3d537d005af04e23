// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"cmp"
	"errors"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/memtable"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// tier is one source of a query: a memtable or a block.
type tier struct {
	r          tsdb.BlockReader
	m          *memtableTier // Nil for a block.
	mint, maxt int64         // Inclusive bounds of the samples.
	deletes    []Deletion    // Deletes that are not in the tombstones of r.
	hasDeletes bool          // Whether the tier may contain deleted samples.
	// rank is 0, except for imported blocks that have not been deduplicated yet. If two tiers have
	// a sample at the same timestamp, the one with the lower rank wins.
	rank uint64
}

// scope selects the samples that a reader sees during the undo window of the retention.
type scope int

const (
	// visible samples are those that queries return.
	visible scope = iota
	// retained samples also include the hidden ones. Writes and imports must respect them, because
	// the first write still has to win after a revert of the policy.
	retained
)

// tiersLocked returns the tiers that may have samples in [mint, maxt], in order of increasing
// precedence. The caller must release each of them. s.mu must be held for reading until the
// readers of the returned blocks are open.
func (s *storeState) tiersLocked(in scope, mint, maxt int64) []tier {
	var ts []tier
	e := s.Expiry()
	if in == retained {
		e = e.Removable()
	}
	for _, b := range s.blocks {
		if b.MinTime() <= maxt && mint < b.MaxTime() {
			ts = append(ts, b.viewLocked().tier(e))
		}
	}
	slices.SortStableFunc(ts, func(a, b tier) int { return cmp.Compare(b.rank, a.rank) })
	for _, m := range s.memtablesLocked() {
		// Call View before Bounds, so that the view has no samples outside the bounds.
		v := m.View(mint, maxt)
		lo, hi := m.Bounds()
		if maxt < lo || hi < mint {
			v.Close()
			continue
		}
		m.acquire()
		t := tier{r: v, m: m, mint: lo, maxt: hi, deletes: m.deletes, hasDeletes: len(m.deletes) > 0}
		ts = append(ts, t.hiding(e.Pending(lo, hi+1, 0)))
	}
	return ts
}

// release releases the tier's memtable and the view of it, if there are any.
func (t tier) release() {
	if v, ok := t.r.(*memtable.View); ok {
		v.Close()
	}
	t.m.release()
}

// memtablesLocked returns the non-empty memtables, oldest first.
func (s *storeState) memtablesLocked() []*memtableTier {
	if s.active == nil || s.active.Empty() {
		return s.frozen
	}
	return append(slices.Clip(s.frozen), s.active)
}

func (h blockView) tier(e *Expiry) tier {
	t := tier{
		r:          blocks.Source{Block: h.b.Block, Dead: h.tombs},
		mint:       h.b.MinTime(),
		maxt:       h.b.MaxTime() - 1,
		deletes:    h.deletes,
		hasDeletes: h.numTombstones() > 0,
		rank:       h.rank(),
	}
	return t.hiding(e.Pending(t.mint, h.b.dueAt(), h.b.purged.Load()))
}

// hiding returns t with additional deletes.
func (t tier) hiding(dels []Deletion) tier {
	if len(dels) > 0 {
		t.deletes, t.hasDeletes = append(dels, t.deletes...), true
	}
	return t
}

// heldChunks is the value of querier.Source.Held. It covers a day of samples for most series.
const heldChunks = 64

// source returns the querier.Source that reads the tier through r, for a query of [mint, maxt].
func (t tier) source(r tierReader, mint, maxt int64) *querier.Source {
	_, isBlock := t.r.(blocks.Source)
	s := &querier.Source{
		Index:   r.index,
		Chunks:  r.chunks,
		MinTime: t.mint,
		MaxTime: t.maxt,
		Rank:    t.rank,
		Held:    heldChunks,
		Mapped:  isBlock,
	}
	if !t.hasDeletes {
		return s
	}
	dels := overlappingDeletes(t.deletes, mint, maxt)
	s.Gone = func(ref storage.SeriesRef, ls labels.Labels) (tombstones.Intervals, error) {
		deleted, err := r.tombstones.Get(ref)
		if len(dels) > 0 {
			deleted = slices.Clone(deleted) // Add modifies the slice in place.
			for _, iv := range DeletedIntervals(dels, ls, t.mint, t.maxt) {
				deleted = blockfile.AddInterval(deleted, iv)
			}
		}
		return deleted, err
	}
	return s
}

// openTiers opens a reader for each tier that may have samples in [mint, maxt]. It also returns
// mint clamped to the cutoff, so that the cutoff and the tiers are read atomically.
func (s *storeState) openTiers(in scope, mint, maxt int64) (int64, []tier, []tierReader, error) {
	return s.openTiersIf(in, mint, maxt, func(tier) bool { return true })
}

// openTiersIf is like openTiers, but omits the tiers for which wanted returns false.
func (s *storeState) openTiersIf(in scope, mint, maxt int64, wanted func(tier) bool) (int64, []tier, []tierReader, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.closed {
		return 0, nil, nil, ErrClosed
	}
	mint = max(mint, s.cutoff.Load())
	ts := slices.DeleteFunc(s.tiersLocked(in, mint, maxt), func(t tier) bool {
		if wanted(t) {
			return false
		}
		t.release()
		return true
	})
	rs := make([]tierReader, 0, len(ts))
	for _, t := range ts {
		r, err := t.open()
		if err != nil {
			return 0, nil, nil, errors.Join(err, closeTiers(ts, rs))
		}
		rs = append(rs, r)
	}
	return mint, ts, rs, nil
}

// closeTiers closes the readers and releases the memtables that openTiers returned.
func closeTiers(ts []tier, rs []tierReader) (err error) {
	for _, r := range rs {
		err = errors.Join(err, r.Close())
	}
	for _, t := range ts {
		t.release()
	}
	return err
}

// StartTime returns the lowest timestamp of all tiers in milliseconds, or math.MaxInt64 if the
// store is empty.
func (s *storeState) StartTime() int64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	t := int64(math.MaxInt64)
	for _, x := range s.tiersLocked(retained, math.MinInt64, math.MaxInt64) {
		t = min(t, x.mint)
		x.release()
	}
	return t
}
