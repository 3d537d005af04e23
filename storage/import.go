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
	Refused int64 // there was a sample of that series at that time
}

const (
	// aheadKeep is how long a block is kept open for an import that does not come.
	aheadKeep = time.Hour
	// aheadBlocks bounds their number.
	aheadBlocks = 4096
)

// ahead is a block that is open for an import to come.
type ahead struct {
	*block
	since time.Time
}

// LookAhead opens the blocks below dir for an Import that is to come soon, on another goroutine than the applier's. It has
// no effect but that the Import need not touch the disk.
func (s *layout) LookAhead(ctx context.Context, dir string, from []blocks.Files) error {
	for _, f := range from {
		if err := ctx.Err(); err != nil {
			return err
		}
		b, err := s.load(dir, f)
		if err != nil {
			return fmt.Errorf("open block %s for an import: %w", f.ULID, err)
		}
		unpin(s.expect(b)...)
	}
	return nil
}

// expect keeps b for an import, and returns those that are not to be kept any more.
func (s *layout) expect(b *block) (drop []*block) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, a := range s.ahead {
		if id == b.Files.ULID || time.Since(a.since) > aheadKeep {
			drop = append(drop, a.block)
			delete(s.ahead, id)
		}
	}
	if s.closed || len(s.ahead) >= aheadBlocks {
		return append(drop, b)
	}
	s.ahead[b.Files.ULID] = ahead{b, time.Now()}
	return drop
}

// expected returns a block that LookAhead has opened, or nil.
func (s *layout) expected(id ulid.ULID) *block {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.ahead[id]
	delete(s.ahead, id)
	return a.block
}

// Import adds blocks made by PrepareImport, which lie below dir and stay there: they are hard-linked. What is there
// already wins, and of two blocks the earlier one. All of it becomes visible at once. Which samples have no effect is
// found out afterwards, in the background, and told to done, on any goroutine. Nothing has changed if there is an error.
// Applier only.
func (s *Store) Import(dir string, from []blocks.Files, done func(ImportStats)) error {
	var fresh []*block
	undo := func(err error) error {
		unpin(fresh...)
		return fmt.Errorf("import blocks: %w", durable.MarkDamage(err))
	}
	for _, f := range from {
		b := s.expected(f.ULID)
		if b == nil {
			var err error
			if b, err = s.load(dir, f); err != nil {
				return undo(err)
			}
		}
		b.Files.Pos = s.pos
		fresh = append(fresh, b)
	}
	s.freezeBefore(fresh)
	there, err := s.present(fresh)
	if err != nil {
		return undo(err)
	}
	all := &imported{done: done}
	all.left.Store(int64(len(fresh)))
	for i, b := range fresh {
		b.doubt = &duplicates{rank: s.gen.Add(1), count: all.count, there: there[i]}
		b.Ended = b.doubt.end
	}
	s.mu.Lock()
	s.replaceLocked(nil, fresh)
	s.dropExpiredLocked()
	s.mu.Unlock()
	kick(s.kickCompare)
	return nil
}

// present returns for each of the blocks a querier of what is there in its time, the blocks before it included.
func (s *layout) present(bs []*block) (qs []*querier, err error) {
	for i, b := range bs {
		q, err := s.querier(b.MinTime(), b.MaxTime()-1, false)
		if err == nil {
			qs = append(qs, q)
			for _, b := range bs[:i] {
				err = cmp.Or(err, q.addHeld(b.heldLocked())) // nobody else knows the block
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

// freezeBefore freezes the active memtable if it has samples in the time of the blocks: what comes later must not be taken
// for what was there at the import.
func (s *Store) freezeBefore(bs []*block) {
	mint, maxt := s.active.Bounds()
	if slices.ContainsFunc(bs, func(b *block) bool { return b.OverlapsClosedInterval(mint, maxt) }) {
		s.Freeze()
	}
}

// addHeld makes q see a block that is not installed.
func (q *querier) addHeld(h held) error {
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

// shadow returns the time ranges of b that already have samples in q, by series, and counts the samples of b in them.
func (q *querier) shadow(ctx context.Context, b *tsdb.Block) (intervals, int64, error) {
	found := intervals{}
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
			return nil // its chunks need not be read
		}
		ivs, n, err := x.shadow(there.At().Iterator(nil))
		if len(ivs) > 0 {
			found[x.ref] = ivs
		}
		refused += n
		return err
	})
	return found, refused, errors.Join(err, there.Err())
}

// shadow is querier.shadow for one series, of which there has the samples.
func (x blockSeries) shadow(there chunkenc.Iterator) (ivs tombstones.Intervals, n int64, err error) {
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
