// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// ImportStats counts the samples of an import.
type ImportStats struct {
	Added   int64
	Refused int64 // Duplicates: the series already had a sample at that timestamp.
}

const (
	// preloadTTL is how long a preloaded block stays open if its import never arrives.
	preloadTTL = time.Hour
	// maxPreloadedBlocks limits the number of preloaded blocks.
	maxPreloadedBlocks = 4096
)

// preloadedBlock is a block that was opened for an upcoming import.
type preloadedBlock struct {
	*block
	since time.Time
}

// LookAhead opens the given blocks in dir for an upcoming Import, so that the Import needs no disk
// I/O. It has no other effect. It should not be called from the apply goroutine.
func (s *storeState) LookAhead(ctx context.Context, dir string, from []blocks.Files) error {
	for _, f := range from {
		if err := ctx.Err(); err != nil {
			return err
		}
		b, err := s.loadBlock(dir, f)
		if err != nil {
			return fmt.Errorf("open block %s for import: %w", f.ULID, err)
		}
		unpin(s.addPreloaded(b)...)
	}
	return nil
}

// addPreloaded keeps b open for an import. It returns the blocks that the caller must unpin: those
// that expired or that b replaces, and b itself if it cannot be kept.
func (s *storeState) addPreloaded(b *block) (drop []*block) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, a := range s.preloaded {
		if id == b.Files.ULID || time.Since(a.since) > preloadTTL {
			drop = append(drop, a.block)
			delete(s.preloaded, id)
		}
	}
	if s.closed || len(s.preloaded) >= maxPreloadedBlocks {
		return append(drop, b)
	}
	s.preloaded[b.Files.ULID] = preloadedBlock{b, time.Now()}
	return drop
}

// takePreloaded removes and returns a block that LookAhead opened, or nil if there is none.
func (s *storeState) takePreloaded(id ulid.ULID) *block {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.preloaded[id]
	delete(s.preloaded, id)
	return a.block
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
		return fmt.Errorf("import blocks: %w", durable.MarkDamage(err))
	}
	for _, f := range from {
		b := s.takePreloaded(f.ULID)
		if b == nil {
			var err error
			if b, err = s.loadBlock(dir, f); err != nil {
				return undo(err)
			}
		}
		b.Files.Pos = s.pos
		fresh = append(fresh, b)
	}
	s.freezeIfOverlapping(fresh)
	there, err := s.existingQueriers(fresh)
	if err != nil {
		return undo(err)
	}
	all := &importProgress{done: done}
	all.remaining.Store(int64(len(fresh)))
	for i, b := range fresh {
		b.dedup = &importDedup{rank: s.gen.Add(1), report: all.add, existing: there[i]}
		b.Ended = b.dedup.close
	}
	s.mu.Lock()
	s.replaceLocked(nil, fresh)
	s.dropExpiredLocked()
	s.mu.Unlock()
	kick(s.kickDedup)
	return nil
}

// existingQueriers returns, for each block in bs, a querier over the data that already exists in
// the block's time range, including the blocks that precede it in bs.
func (s *storeState) existingQueriers(bs []*block) (qs []*querier, err error) {
	for i, b := range bs {
		q, err := s.querier(b.MinTime(), b.MaxTime()-1, false)
		if err == nil {
			qs = append(qs, q)
			for _, b := range bs[:i] {
				// No lock is needed, because b is not installed yet.
				err = cmp.Or(err, q.addBlock(b.viewLocked()))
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

// addBlock adds a block to q. The block does not have to be installed.
func (q *querier) addBlock(h blockView) error {
	if !h.b.OverlapsClosedInterval(q.MinTime, q.MaxTime) {
		return nil
	}
	t := h.tier()
	r, err := t.open()
	if err != nil {
		return err
	}
	q.add(t, r)
	return nil
}

// findDuplicates returns, per series, the intervals of b whose samples also exist in q, and the
// number of those samples.
func (q *querier) findDuplicates(ctx context.Context, b *tsdb.Block) (seriesIntervals, int64, error) {
	found := seriesIntervals{}
	all := labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")
	there := q.Select(ctx, true, nil, all)
	more, refused := there.Next(), int64(0)
	if !more {
		return found, 0, there.Err()
	}
	err := eachSeries(b, func(x blockSeries) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		for more && labels.Compare(there.At().Labels(), x.labels) < 0 {
			more = there.Next()
		}
		if !more || !labels.Equal(there.At().Labels(), x.labels) {
			return nil // No need to read the chunks of this series.
		}
		ivs, n, err := x.findDuplicates(there.At().Iterator(nil))
		if len(ivs) > 0 {
			found[x.ref] = ivs
		}
		refused += n
		return err
	})
	return found, refused, errors.Join(err, there.Err())
}

// findDuplicates is like querier.findDuplicates for a single series, whose existing samples are in
// the given iterator.
func (x blockSeries) findDuplicates(there chunkenc.Iterator) (ivs tombstones.Intervals, n int64, err error) {
	has, joined := there.Next(), false
	var it chunkenc.Iterator
	for _, m := range x.chunks {
		c, err := x.open(m)
		if err != nil {
			return nil, 0, err
		}
		it = c.Iterator(it)
		for it.Next() != chunkenc.ValNone {
			t := it.AtT()
			for has != chunkenc.ValNone && there.AtT() < t {
				has = there.Next()
			}
			if has == chunkenc.ValNone || there.AtT() != t {
				joined = false
				continue
			}
			if !joined {
				ivs = append(ivs, tombstones.Interval{Mint: t})
			}
			ivs[len(ivs)-1].Maxt = t
			n++
			joined = true
		}
		if err := it.Err(); err != nil {
			return nil, 0, err
		}
	}
	return ivs, n, there.Err()
}
