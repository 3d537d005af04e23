// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/lifecycle/diskbudget"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/internal/util/memory"
	"github.com/deucaliondb/deucalion/internal/util/tick"
)

const (
	// trimInterval is how often the memory tier is measured, which reads all of its chunks.
	trimInterval = time.Minute
	// maxMemoryTierBytes applies to a process without a memory limit.
	maxMemoryTierBytes = 1 << 30
	// churnSpan is what the memory tier keeps if ended series have to make space for new ones.
	churnSpan = 2 * time.Hour
)

// memoryDir is created at startup, because a full disk may have no space even for a directory.
func (i *Island) memoryDir() string { return filepath.Join(i.opts.Dir, "island-memory") }

func (i *Island) diskBudget() *diskbudget.Budget { return i.opts.FSM.Storage().DiskBudget() }

// withSpace runs write, which copies samples of s into a block, within the disk budget.
func (i *Island) withSpace(ctx context.Context, s *store, write func(context.Context) error) error {
	maxBytes := s.meter.bytes.Load() + s.chunkBytes() + durable.Size(s.samplesDir())
	return i.diskBudget().ReserveWhileAtMost(ctx, diskbudget.Import, maxBytes, write)
}

// openStore opens or creates the local store. Files that it cannot read do not stop it, because
// alerting comes first.
func (i *Island) openStore() (*store, error) {
	s := newStore(i.dir())
	i.reportFailure(i.ctx, "Cannot read which deletes the local store of island mode reflects", s.loadLastDelete(i.opts.FSM.LastDelete()))
	i.reportFailure(i.ctx, "Cannot read the rule state of island mode; pending alerts may start over", s.loadValues())
	i.reportFailure(i.ctx, "Cannot read all writers of island mode; the island merge may keep some duplicates", s.writers.Load(s.writersFile()))
	if i.mayUseDisk(s) || s.hasUnopenedSamples() {
		i.reportFailure(i.ctx, "Cannot open the local store of island mode on the disk", i.openDisk(s))
	}
	if err := i.chooseTier(s); err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

func (s *store) hasUnopenedSamples() bool {
	_, err := os.Stat(s.samplesDir())
	return s.db.disk.Load() == nil && !errors.Is(err, os.ErrNotExist)
}

func (i *Island) openDisk(s *store) error {
	if time.Since(s.diskFailedAt) < openRetryDelay {
		return errNotYet
	}
	free, _ := i.diskBudget().Free()
	if needed := spaceToOpen(s.samplesDir()); free < needed {
		return fmt.Errorf("%w: %d bytes free, but %s needs %d", durable.ErrDiskFull, free, s.samplesDir(), needed)
	}
	var d *diskTier
	_, err := s.writeLastDelete(s.lastDelete.Load()) // No sample may reach the disk before this record.
	if err == nil {
		d, err = openDiskTier(s, i.opts.StartTimestamps, i.logger)
	}
	if err != nil {
		s.diskFailedAt = time.Now()
		return err
	}
	s.db.disk.Store(d)
	return nil
}

// mayUseDisk reports whether new samples may go to the disk. The space below --storage.min-free is
// for ending a shortage. During one, the store also leaves space for its own merge.
func (i *Island) mayUseDisk(s *store) bool {
	const mergeCopies = 2 // The block of a window, and the working copy of its import.
	if _, low := i.diskBudget().Free(); low || s.writeFailed.Load() {
		return false
	}
	// The WAL has at least one window.
	return !i.shortage() || i.diskBudget().Available() > mergeCopies*durable.Size(filepath.Join(s.samplesDir(), "wal"))
}

// chooseTier directs new samples to memory if the disk cannot take them.
func (i *Island) chooseTier(s *store) error {
	d := s.db.disk.Load()
	if s.db.memory.Load() != nil || d != nil && i.mayUseDisk(s) {
		return nil
	}
	m, err := openMemoryTier(i.memoryDir(), &s.meter, i.opts.StartTimestamps, i.logger)
	if err != nil {
		return err
	}
	if d != nil {
		d.DisableCompactions()
	}
	m.lastDelete = i.opts.FSM.LastDelete()
	s.db.memory.Store(m)
	i.logger.Warn("The disk is low or failing, so island mode keeps new samples in memory; a crash loses them")
	return nil
}

// runUpkeep maintains the local store, if there is one, until Stop.
func (i *Island) runUpkeep() {
	for ; i.ctx.Err() == nil; cluster.Sleep(i.ctx, tick.Until(saveInterval)) {
		s := i.store.Load()
		if s == nil || !s.acquire() {
			continue
		}
		s.upkeep.Lock()
		err := errors.Join(i.chooseTier(s), i.applyDeletes(s), i.trim(s), i.spillIfSpace(s))
		s.upkeep.Unlock()
		s.release()
		i.reportFailure(i.ctx, "Cannot maintain the local store of island mode, will retry", err)
	}
}

// complete makes s return all of its samples, except for the deleted ones.
func (i *Island) complete(s *store) error {
	s.upkeep.Lock()
	defer s.upkeep.Unlock()
	if s.hasUnopenedSamples() {
		if err := i.openDisk(s); err != nil {
			return err
		}
	}
	return i.applyDeletes(s)
}

// trim keeps the memory tier within half of the memory for samples. s.upkeep must be held.
func (i *Island) trim(s *store) error {
	m := s.db.memory.Load()
	growing := m != nil && i.active.Load() != nil
	due := time.Since(s.trimmedAt) >= trimInterval
	if !growing || !due {
		return nil
	}
	s.trimmedAt = time.Now()
	maxBytes, maxSpan := int64(maxMemoryTierBytes), retention
	allowance := i.opts.FSM.Memory().MaxAllowance(memory.Samples)
	if allowance != memory.Unlimited {
		maxBytes = allowance / 2
	}
	if wanted := s.refused.Swap(0); wanted > 0 {
		ended, err := m.countEnded(i.ctx, churnSpan)
		if err != nil {
			return err
		}
		if endedSeriesAreInTheWay(ended, int64(m.head.NumSeries()), wanted) {
			maxSpan = churnSpan
		}
	}
	dropped, err := m.trim(i.ctx, maxBytes, maxSpan)
	if dropped > 0 {
		i.dropped.Add(float64(dropped))
		i.logger.Warn("Dropped the oldest samples of island mode because they do not fit in memory; free disk space", "samples", dropped)
	}
	return err
}

// noteRefused records that the series ls has not fit, after its scrape or rule group had already added
// some. The other jobs must not lose their samples to a job that exceeds its share, or to a limit that
// rejects even the first series.
func (i *Island) noteRefused(s *store, ls labels.Labels, added int) {
	if i.opts.FSM.ExceedsSeriesLimit(0, ls) || i.opts.FSM.ExceedsFairShare(ls.Get(model.JobLabel)) {
		return
	}
	wanted := int64(added + 1)
	if least := s.refused.Load(); least == 0 || wanted < least {
		s.refused.Store(wanted) // A lost update is repeated by the next scrape.
	}
}

// endedSeriesAreInTheWay reports whether it is worth the old samples of all series to free the ended
// ones, for a write that wants at least the given number of new series. If they are few, the store is
// full of live series. If the write has wanted more, the write itself is too large.
func endedSeriesAreInTheWay(ended, total, wanted int64) bool {
	return ended >= total/reserveDivisor && ended >= wanted
}
