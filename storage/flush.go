// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/internal/failpoint"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

// bytesPerSample is a generous estimate of the size of a sample on disk.
const bytesPerSample = 4

// FlushOne writes the oldest frozen memtable to blocks and installs them. It reports whether there
// was a memtable to flush.
//
// A background goroutine calls FlushOne and keeps retrying after failures such as a full disk. That
// is safe because the samples are in the log, and because writes stall before memory runs out. If
// Options.Manual is set, the caller must call FlushOne, from one goroutine at a time.
func (s *storeState) FlushOne() (bool, error) {
	s.mu.RLock()
	if len(s.frozen) == 0 || s.closed {
		s.mu.RUnlock()
		return false, nil
	}
	m := s.frozen[0]
	m.acquire()
	s.mu.RUnlock()
	defer m.release()

	flushed, err := s.flushMemtable(m)
	if err != nil {
		return true, s.reportWriteError(err)
	}
	failpoint.Point(failpoint.FlushBeforeInstall)
	s.installFlushed(m, flushed)
	failpoint.Point(failpoint.FlushAfterInstall)
	s.metrics.flushes.Inc()
	kick(s.kickCompact)
	return true, nil
}

// installFlushed replaces a memtable with its flushed blocks, which inherit its deletes. The caller
// must hold a reference to m.
func (s *storeState) installFlushed(m *memtableTier, flushed []*blocks.Block) {
	s.mu.Lock()
	i := slices.Index(s.frozen, m)
	if i < 0 { // The store was reset during the flush.
		s.mu.Unlock()
		return
	}
	var fresh []*block
	for _, b := range flushed {
		b.Pin()
		fresh = append(fresh, newBlock(b, m.deletes))
	}
	s.frozen = slices.Delete(slices.Clone(s.frozen), i, i+1)
	s.replaceLocked(nil, fresh)
	s.dropExpiredLocked()
	// A stalled writer continues at once, so the memory must not wait for the last two references.
	const storeAndCaller = 2
	if m.refs.Load() == storeAndCaller {
		m.setCharge(charge{})
	}
	s.drained.Broadcast()
	s.mu.Unlock()
	kick(s.kickResolve)
	m.release()
}

// flushMemtable returns the blocks of a frozen memtable. They contain all of its
// samples, including deleted ones. The blocks are written only once, for the first caller, which is
// either FlushOne or a snapshot.
//
// The caller must hold a reference to m, and must pin any block that it uses after releasing m.
func (s *storeState) flushMemtable(m *memtableTier) (_ []*blocks.Block, err error) {
	if err := m.flushTurn.Acquire(s.ctx, 1); err != nil {
		return nil, fmt.Errorf("flush memtable: %w", err)
	}
	defer m.flushTurn.Release(1)
	if m.blocks != nil {
		return m.blocks, nil
	}
	start := time.Now()
	// The block writer would sort the series too, but could not be canceled meanwhile.
	if err := m.Sort(s.ctx); err != nil {
		return nil, fmt.Errorf("flush memtable: %w", err)
	}
	flushed := []*blocks.Block{}
	defer func() {
		// If the disk is full, the next attempt needs the space. Closing the store during a flush
		// removes its finished blocks too, which is safe because the log still has their samples.
		if err != nil {
			for _, b := range flushed {
				b.Unpin()
			}
		}
	}()
	for _, partitions := range s.groupPartitions(m) {
		b, err := s.flushPartitions(m, partitions)
		if b != nil {
			flushed = append(flushed, b)
		}
		if s.opts.afterWrite != nil {
			err = s.opts.afterWrite(err)
		}
		if err != nil {
			return nil, fmt.Errorf("flush memtable: %w", err)
		}
	}
	s.metrics.flushSeconds.Observe(time.Since(start).Seconds())
	// Queries for recent data only read the newest block, so cache only its labels.
	if len(flushed) > 0 && s.hasMemoryForLabelCache(m) {
		if err := flushed[len(flushed)-1].CacheLabels(s.ctx, m.Ordered()); err != nil {
			return nil, fmt.Errorf("flush memtable: %w", err)
		}
	}
	m.blocks = flushed
	return flushed, nil
}

// groupPartitions returns the partitions of m for each of its blocks. Normally each partition gets
// a block, but out-of-order writes can put a few samples into thousands of them.
func (s *storeState) groupPartitions(m *memtableTier) [][]int64 {
	// Live samples are in the newest partitions, and must compact with those of the next flushes.
	const livePartitions = 2
	all := m.Partitions()
	older := max(0, len(all)-livePartitions)
	_, newest := m.Bounds()
	groups := compaction.Group(all[:older], func(p int64) int64 { return p * partition }, s.maxBlockSpan(newest))
	return slices.AppendSeq(groups, slices.Chunk(all[older:], 1))
}

// flushPartitions writes the samples of m in the given partitions to one block.
func (s *storeState) flushPartitions(m *memtableTier, partitions []int64) (*blocks.Block, error) {
	mint, maxt := m.Bounds()
	first, last := partitions[0], partitions[len(partitions)-1]
	mint, maxt = max(first*partition, mint), min((last+1)*partition-1, maxt)
	from := []tsdb.BlockReader{m.Reader(mint, maxt)}
	if first != last {
		// A memtable has a chunk per partition. Small chunks are only coalesced when readers are
		// merged, and a wide block may never be compacted.
		middle := partitions[len(partitions)/2] * partition
		from = []tsdb.BlockReader{m.Reader(mint, middle-1), m.Reader(middle, maxt)}
	}
	return s.folder.Make(s.ctx, tsdb.BlockMeta{MinTime: mint, MaxTime: maxt + 1}, m.pos, m.Samples()*bytesPerSample, from...)
}

// hasMemoryForLabelCache reports whether the labels of m may stay in memory after its flush. They
// are shared with the series table, but only until the series are dropped from it.
func (s *storeState) hasMemoryForLabelCache(m *memtableTier) bool {
	return m.LabelBytes() < s.opts.Memory.Allowance(memory.Samples)/2
}
