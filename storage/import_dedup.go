// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blockfile"
)

// seriesIntervals holds time intervals for each series of a block.
type seriesIntervals map[storage.SeriesRef]tombstones.Intervals

// importDedup finds the samples of an imported block that are duplicates, because their series
// already had a sample at that timestamp. This requires reading both the block and the existing
// data, so it runs after the import. Until it finishes, queries and lookups prefer the existing
// samples (see tier.rank).
//
// An open querier pins the data that existed at the time of the import, so the result does not
// depend on concurrent deletes, writes or compactions. Later deletes hide the imported samples too,
// and later appends are only admitted at timestamps that the import does not have.
type importDedup struct {
	rank   uint64 // Of two imported blocks, the one with the lower rank was imported first.
	report func(ImportStats)

	mu       sync.Mutex      // mu guards the fields below. It is held for the whole comparison.
	existing *storeQuerier   // Nil once finished or closed.
	found    seriesIntervals // Nil if closed before the comparison finished.
	added    int64           // Number of samples that are not duplicates. Immutable once finished.
}

// find returns the duplicates in b, computing them on the first call. It can be called repeatedly,
// and retries after an error. A nil importDedup has no duplicates.
func (d *importDedup) find(ctx context.Context, b *blockfile.Block) (seriesIntervals, error) {
	if d == nil {
		return nil, nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.existing != nil {
		found, n, err := d.existing.findDuplicates(ctx, b)
		if err != nil {
			return nil, err
		}
		d.found, d.added = found, int64(b.Meta().Stats.NumSamples)-n
		if err := d.finishLocked(ImportStats{Added: d.added, Refused: n}); err != nil {
			return nil, err
		}
	}
	if d.found == nil {
		return nil, ErrClosed
	}
	return d.found, nil
}

// close abandons the comparison when the block is removed. It is idempotent.
func (d *importDedup) close() error {
	if d == nil {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.existing == nil {
		return nil
	}
	return d.finishLocked(ImportStats{})
}

func (d *importDedup) finishLocked(st ImportStats) error {
	err := d.existing.Close()
	d.existing = nil
	d.report(st)
	return err
}

// importProgress sums the results for the blocks of one import, and calls done after the last one.
type importProgress struct {
	remaining, added, duplicates atomic.Int64
	done                         func(ImportStats)
}

func (i *importProgress) add(st ImportStats) {
	i.added.Add(st.Added)
	i.duplicates.Add(st.Refused)
	if i.remaining.Add(-1) == 0 {
		i.done(ImportStats{Added: i.added.Load(), Refused: i.duplicates.Load()})
	}
}

// findDuplicates returns, per series, the intervals of b whose samples also exist in q, and the
// number of those samples.
func (q *storeQuerier) findDuplicates(ctx context.Context, b *blockfile.Block) (seriesIntervals, int64, error) {
	found := seriesIntervals{}
	all := labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")
	existing := q.Select(ctx, true, nil, all)
	more, duplicates := existing.Next(), int64(0)
	if !more {
		return found, 0, existing.Err()
	}
	err := eachSeries(b, func(x blockSeries) error {
		for more && progress.Advance(ctx) == nil && labels.Compare(existing.At().Labels(), x.labels) < 0 {
			more = existing.Next()
		}
		if err := progress.Advance(ctx); err != nil {
			return err
		}
		if !more || !labels.Equal(existing.At().Labels(), x.labels) {
			return nil // No need to read the chunks of this series.
		}
		ivs, n, err := x.findDuplicates(existing.At().Iterator(nil))
		if len(ivs) > 0 {
			found[x.ref] = ivs
		}
		duplicates += n
		return err
	})
	return found, duplicates, errors.Join(err, existing.Err())
}

// findDuplicates is like querier.findDuplicates for a single series, whose existing samples are in
// the given iterator.
func (x blockSeries) findDuplicates(existing chunkenc.Iterator) (ivs tombstones.Intervals, n int64, err error) {
	existingType, inRun := existing.Next(), false
	var it chunkenc.Iterator
	for _, m := range x.chunks {
		c, err := x.open(m)
		if err != nil {
			return nil, 0, err
		}
		it = c.Iterator(it)
		for it.Next() != chunkenc.ValNone {
			t := it.AtT()
			for existingType != chunkenc.ValNone && existing.AtT() < t {
				existingType = existing.Next()
			}
			if existingType == chunkenc.ValNone || existing.AtT() != t {
				inRun = false
				continue
			}
			if !inRun {
				ivs = append(ivs, tombstones.Interval{Mint: t})
			}
			ivs[len(ivs)-1].Maxt = t
			n++
			inRun = true
		}
		if err := it.Err(); err != nil {
			return nil, 0, err
		}
	}
	return ivs, n, existing.Err()
}
