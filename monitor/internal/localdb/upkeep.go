// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/internal/lifecycle/diskbudget"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/internal/util/memory"
)

const (
	// trimInterval is how often the memory tier is measured, which reads all of its chunks.
	trimInterval = time.Minute
	// maxMemoryTierBytes applies to a process without a memory limit.
	maxMemoryTierBytes = 1 << 30
	// churnSpan is what the memory tier keeps if ended series have to make space for new ones.
	churnSpan = 2 * time.Hour
	// minEndedDivisor makes 1/minEndedDivisor the smallest share of ended series that is worth that.
	minEndedDivisor = 32
)

func (db *DB) diskBudget() *diskbudget.Budget { return db.opts.FSM.Storage().DiskBudget() }

// WithSpace runs write, which copies samples of db into a block, within the disk budget.
func (db *DB) WithSpace(ctx context.Context, write func(context.Context) error) error {
	maxBytes := db.meter.bytes.Load() + db.ChunkBytes() + durable.Size(db.samplesDir())
	return db.diskBudget().ReserveWhileAtMost(ctx, diskbudget.Import, maxBytes, write)
}

func (db *DB) hasUnopenedSamples() bool {
	_, err := os.Stat(db.samplesDir())
	return db.disk.Load() == nil && !errors.Is(err, os.ErrNotExist)
}

func (db *DB) openDisk() error {
	if time.Since(db.diskFailedAt) < RetryDelay {
		return ErrRetryDelay
	}
	free, _ := db.diskBudget().Free()
	if needed := spaceToOpen(db.samplesDir()); free < needed {
		return fmt.Errorf("%w: %d bytes free, but %s needs %d", durable.ErrDiskFull, free, db.samplesDir(), needed)
	}
	var d *diskTier
	_, err := db.writeLastDelete(db.lastDelete.Load()) // No sample may reach the disk before this record.
	if err == nil {
		d, err = db.openDiskTier()
	}
	if err != nil {
		db.diskFailedAt = time.Now()
		return err
	}
	db.disk.Store(d)
	return nil
}

// mayUseDisk reports whether new samples may go to the disk. The space below --storage.min-free is
// for ending a shortage. During one, the store also leaves space for its own merge.
func (db *DB) mayUseDisk() bool {
	const mergeCopies = 2 // The block of a window, and the working copy of its import.
	if _, low := db.diskBudget().Free(); low || db.writeFailed.Load() {
		return false
	}
	// The WAL has at least one window.
	return !db.opts.Shortage() || db.diskBudget().Available() > mergeCopies*durable.Size(filepath.Join(db.samplesDir(), "wal"))
}

// chooseTier directs new samples to memory if the disk cannot take them.
func (db *DB) chooseTier() error {
	d := db.disk.Load()
	if db.memory.Load() != nil || d != nil && db.mayUseDisk() {
		return nil
	}
	m, err := openMemoryTier(db.opts.MemoryDir, &db.meter, db.opts.StartTimestamps, db.opts.Logger)
	if err != nil {
		return err
	}
	if d != nil {
		d.DisableCompactions()
	}
	m.lastDelete = db.opts.FSM.LastDelete()
	db.memory.Store(m)
	db.opts.Logger.Warn("The disk is low or failing, so island mode keeps new samples in memory; a crash loses them")
	return nil
}

// Maintain follows the disk space and the cluster's deletes. It must be called about once per second.
func (db *DB) Maintain(ctx context.Context) error {
	db.upkeep.Lock()
	defer db.upkeep.Unlock()
	return errors.Join(db.chooseTier(), db.applyDeletes(), db.trim(ctx), db.spillIfSpace(ctx))
}

// Complete makes db return all of its samples, except for the deleted ones.
func (db *DB) Complete() error {
	db.upkeep.Lock()
	defer db.upkeep.Unlock()
	if db.hasUnopenedSamples() {
		if err := db.openDisk(); err != nil {
			return err
		}
	}
	return db.applyDeletes()
}

// trim keeps the memory tier within half of the memory for samples. db.upkeep must be held.
func (db *DB) trim(ctx context.Context) error {
	m := db.memory.Load()
	growing := m != nil && db.opts.IsGrowing()
	due := time.Since(db.trimmedAt) >= trimInterval
	if !growing || !due {
		return nil
	}
	db.trimmedAt = time.Now()
	maxBytes, maxSpan := int64(maxMemoryTierBytes), Retention
	allowance := db.opts.FSM.Memory().MaxAllowance(memory.Samples)
	if allowance != memory.Unlimited {
		maxBytes = allowance / 2
	}
	if wanted := db.refused.Swap(0); wanted > 0 {
		ended, err := m.countEnded(ctx, churnSpan)
		if err != nil {
			return err
		}
		if endedSeriesAreInTheWay(ended, int64(m.head.NumSeries()), wanted) {
			maxSpan = churnSpan
		}
	}
	dropped, err := m.trim(ctx, maxBytes, maxSpan)
	if dropped > 0 {
		db.opts.Dropped.Add(float64(dropped))
		db.opts.Logger.Warn("Dropped the oldest samples of island mode because they do not fit in memory; free disk space", "samples", dropped)
	}
	return err
}

// NoteRefused records that the series ls has not fit, after its scrape or rule group had already added
// some. The other jobs must not lose their samples to a job that exceeds its share, or to a limit that
// rejects even the first series.
func (db *DB) NoteRefused(ls labels.Labels, added int) {
	if db.opts.FSM.ExceedsSeriesLimit(0, ls) || db.opts.FSM.ExceedsFairShare(ls.Get(model.JobLabel)) {
		return
	}
	wanted := int64(added + 1)
	if least := db.refused.Load(); least == 0 || wanted < least {
		db.refused.Store(wanted) // A lost update is repeated by the next scrape.
	}
}

// endedSeriesAreInTheWay reports whether it is worth the old samples of all series to free the ended
// ones, for a write that wants at least the given number of new series. If they are few, the store is
// full of live series. If the write has wanted more, the write itself is too large.
func endedSeriesAreInTheWay(ended, total, wanted int64) bool {
	return ended >= total/minEndedDivisor && ended >= wanted
}
