// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/internal/testkit/fault"
	"github.com/deucaliondb/deucalion/internal/testkit/plant"
	"github.com/deucaliondb/deucalion/internal/util/memory"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// bytesPerSample is a generous estimate of the size of a sample on disk. It is only used to
// preallocate chunk segments.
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
	fault.Point(fault.FlushBeforeInstall)
	s.installFlushed(m, flushed)
	fault.Point(fault.FlushAfterInstall)
	s.metrics.flushes.Inc()
	kick(s.kickCompact)
	return true, nil
}

// installFlushed replaces a memtable with its flushed blocks, which inherit its deletes.
func (s *storeState) installFlushed(m *memtable, flushed []*blocks.Block) {
	s.mu.Lock()
	i := slices.Index(s.frozen, m)
	if i < 0 { // The store was reset during the flush.
		s.mu.Unlock()
		return
	}
	dels := m.deletes
	if plant.LoseDeleteAtFlush {
		dels = nil
	}
	var fresh []*block
	for _, b := range flushed {
		b.Pin()
		fresh = append(fresh, newBlock(b, dels))
	}
	s.frozen = slices.Delete(slices.Clone(s.frozen), i, i+1)
	s.replaceLocked(nil, fresh)
	s.dropExpiredLocked()
	s.drained.Broadcast()
	s.mu.Unlock()
	kick(s.kickResolve)
	m.release()
}

// flushMemtable returns the blocks of a frozen memtable, one per partition. They contain all of its
// samples, including deleted ones. The blocks are written only once, for the first caller, which is
// either FlushOne or a snapshot.
//
// The caller must hold a reference to m, and must pin any block that it uses after releasing m.
func (s *storeState) flushMemtable(m *memtable) (_ []*blocks.Block, err error) {
	m.flushMu.Lock()
	defer m.flushMu.Unlock()
	if m.blocks != nil {
		return m.blocks, nil
	}
	start := time.Now()
	flushed := []*blocks.Block{}
	defer func() {
		if err != nil { // If the disk is full, the next attempt needs the space.
			for _, b := range flushed {
				b.Unpin()
			}
		}
	}()
	mint, maxt := m.Bounds()
	for _, p := range m.Partitions() {
		lo, hi := max(p*partition, mint), min((p+1)*partition-1, maxt)
		b, err := s.folder.Make(s.ctx, tsdb.BlockMeta{MinTime: lo, MaxTime: hi + 1}, m.pos, m.Samples()*bytesPerSample, m.Reader(lo, hi))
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

// hasMemoryForLabelCache reports whether the labels of m may stay in memory after its flush. They
// are shared with the series table, but only until the series are dropped from it.
func (s *storeState) hasMemoryForLabelCache(m *memtable) bool {
	return m.LabelBytes() < s.opts.Memory.Allowance(memory.Samples)/2
}
