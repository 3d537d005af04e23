// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// A spill copies the memory tier to the disk, as one block per window. These blocks are for the next
// process, which moves them into its disk tier. This one keeps reading the memory tier.

// respillAfter is how far the memory tier grows before a running node copies a window again.
const respillAfter = 15 * time.Minute

// spilledWindow is the copy of one window.
type spilledWindow struct {
	dir    string
	newest int64 // The newest timestamp of the whole memory tier when the copy was made.
}

func spillDir(samplesDir string) string { return filepath.Join(filepath.Dir(samplesDir), "spilled") }

// adoptSpilled moves the blocks of an earlier process into the disk tier, which must not be open.
func adoptSpilled(samplesDir string) error {
	found, err := os.ReadDir(spillDir(samplesDir))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	for _, e := range found { // TSDB deletes the unfinished ones.
		err = errors.Join(err, durable.Rename(filepath.Join(spillDir(samplesDir), e.Name()), filepath.Join(samplesDir, e.Name())))
	}
	return err
}

// Delete also adds tombstones to the spilled blocks.
func (d *diskTier) Delete(ctx context.Context, mint, maxt int64, matchers ...*labels.Matcher) error {
	for _, w := range d.spilled {
		b, err := tsdb.OpenBlock(nil, w.dir, nil, nil)
		if errors.Is(err, os.ErrNotExist) {
			continue // The window has no samples.
		}
		if err != nil {
			return err
		}
		if err := errors.Join(b.Delete(ctx, mint, maxt, matchers...), b.Close()); err != nil {
			return err
		}
	}
	return d.DB.Delete(ctx, mint, maxt, matchers...)
}

// windowsToSpill returns the unmerged windows of the memory tier, newest first, that have no copy or
// one that may be behind by at least lag. db.upkeep must be held.
func (db *DB) windowsToSpill(lag time.Duration) (starts []int64) {
	m, d := db.memory.Load(), db.disk.Load()
	if m == nil || m.head.NumSeries() == 0 {
		return nil
	}
	oldest, newest := m.bounds()
	oldest = max(oldest, newest-Retention.Milliseconds())
	const openFor = Window + Window/2 // A head accepts samples that are up to half a window late.
	for from := WindowOf(newest); from >= WindowOf(oldest); from -= Window.Milliseconds() {
		var isCurrent bool
		if d != nil && d.spilled[from].dir != "" {
			at := d.spilled[from].newest
			isCurrent = at >= from+openFor.Milliseconds() || newest-at < lag.Milliseconds()
		}
		if !isCurrent && from < db.mergedFrom.Load() {
			starts = append(starts, from)
		}
	}
	return starts
}

// spillIfSpace spills one window, if that leaves enough space for the merge. db.upkeep must be held.
func (db *DB) spillIfSpace(ctx context.Context) error {
	isDue := len(db.windowsToSpill(respillAfter)) > 0 && time.Since(db.spillFailedAt) >= trimInterval
	memoryBytes := db.meter.bytes.Load() + db.ChunkBytes()
	if !isDue || !db.mayUseDisk() || db.diskBudget().Available() < 2*memoryBytes {
		return nil
	}
	err := db.prepareSpill()
	starts := db.windowsToSpill(respillAfter)
	if err == nil && len(starts) > 0 {
		err = db.spillWindow(ctx, starts[0])
	}
	if err != nil {
		db.spillFailedAt = time.Now()
	}
	return err
}

// Spill spills as much as fits, because a restart with other flags is one way to end a shortage. It
// has no deadline, because the newest windows survive if the process is killed.
func (db *DB) Spill() error {
	db.upkeep.Lock()
	defer db.upkeep.Unlock()
	if len(db.windowsToSpill(0)) == 0 {
		return nil
	}
	err := db.prepareSpill()
	for _, from := range db.windowsToSpill(0) {
		if err == nil {
			err = db.spillWindow(context.Background(), from)
		}
	}
	return err
}

// prepareSpill opens the disk tier, which tracks the copies, and applies the pending deletes.
func (db *DB) prepareSpill() error {
	if db.disk.Load() == nil {
		if err := db.openDisk(); err != nil {
			return err
		}
		db.disk.Load().DisableCompactions()
	}
	return db.applyDeletes()
}

// spillWindow writes or replaces the copy of one window. db.upkeep must be held.
func (db *DB) spillWindow(ctx context.Context, from int64) error {
	m, d := db.memory.Load(), db.disk.Load()
	oldest, newest := m.bounds()
	meta := tsdb.BlockMeta{ULID: ulid.Make(), MinTime: max(from, oldest), MaxTime: min(from+Window.Milliseconds(), newest+1)}
	meta.Compaction.SetOutOfOrder() // TSDB would otherwise ignore the older samples in its WAL.
	q, err := m.Querier(meta.MinTime, meta.MaxTime-1)
	if err != nil {
		return err
	}
	defer q.Close()
	dir := filepath.Join(spillDir(d.Dir()), meta.ULID.String())
	tmp := dir + durable.TmpSuffix
	defer os.RemoveAll(tmp)
	err = db.WithSpace(ctx, func(ctx context.Context) error {
		err := durable.MkdirAll(filepath.Dir(dir), 0o777)
		if err == nil {
			meta, err = blocks.Write(ctx, tmp, meta, func() storage.SeriesSet { return q.Select(ctx, true, nil, AllSeries) })
		}
		return err
	})
	if err == nil && meta.Stats.NumSamples > 0 {
		if err = errors.Join(durable.SyncTree(tmp), db.Save()); err == nil {
			err = durable.Rename(tmp, dir)
		}
	}
	if err != nil {
		return err
	}
	previous := d.spilled[from].dir
	d.spilled[from] = spilledWindow{dir, newest}
	if previous == "" {
		return nil
	}
	return durable.RemoveAll(previous)
}
