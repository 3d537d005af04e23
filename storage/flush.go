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
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// bytesPerSample is what a sample takes on disk, generously; it only sizes
// preallocations.
const bytesPerSample = 4

// flusher turns frozen memtables into blocks. A failure (a full disk, say) is tried again for ever: the samples are in the
// log, and the applier is held up before memory runs out.
type flusher struct{ *layout }

// FlushOne writes the oldest frozen memtable into blocks and installs them; it
// reports whether there was one. The flusher calls it; with Options.Manual the
// caller does, from one goroutine at a time.
func (s flusher) FlushOne() (bool, error) {
	s.mu.RLock()
	if len(s.frozen) == 0 || s.closed {
		s.mu.RUnlock()
		return false, nil
	}
	m := s.frozen[0]
	m.acquire()
	s.mu.RUnlock()
	defer m.release()

	made, err := s.flushed(m)
	if err != nil {
		return true, s.noteWriteError(err)
	}
	fault.Point(fault.FlushBeforeInstall)
	s.installFlushed(m, made)
	fault.Point(fault.FlushAfterInstall)
	s.m.flushes.Inc()
	kick(s.kickMerge)
	return true, nil
}

// installFlushed swaps a memtable for its blocks, which get its deletes.
func (s flusher) installFlushed(m *memtable, made []*blocks.Block) {
	s.mu.Lock()
	i := slices.Index(s.frozen, m)
	if i < 0 { // the store was reset
		s.mu.Unlock()
		return
	}
	dels := m.dels
	if plant.LoseDeleteAtFlush {
		dels = nil
	}
	var fresh []*block
	for _, b := range made {
		b.Pin()
		fresh = append(fresh, newBlock(b, dels))
	}
	s.frozen = slices.Delete(slices.Clone(s.frozen), i, i+1)
	s.replaceLocked(nil, fresh)
	s.dropExpiredLocked()
	s.drained.Broadcast()
	s.mu.Unlock()
	kick(s.kickSettle)
	m.release()
}

// flushed returns the blocks of a frozen memtable, one a partition, with all its samples, the deleted ones too. They are written once, by the
// flusher or by a snapshot, whoever asks first. The caller holds a reference of the memtable, and pins what it keeps for longer.
func (d *disk) flushed(m *memtable) (_ []*blocks.Block, err error) {
	m.flushing.Lock()
	defer m.flushing.Unlock()
	if m.blocks != nil {
		return m.blocks, nil
	}
	start := time.Now()
	made := []*blocks.Block{}
	defer func() {
		if err != nil { // on a full disk the next attempt needs the room
			for _, b := range made {
				b.Unpin()
			}
		}
	}()
	mint, maxt := m.Bounds()
	for _, p := range m.Partitions() {
		lo, hi := max(p*partition, mint), min((p+1)*partition-1, maxt)
		b, err := d.files.Make(d.ctx, tsdb.BlockMeta{MinTime: lo, MaxTime: hi + 1}, m.pos, m.Samples()*bytesPerSample, m.Reader(lo, hi))
		if b != nil {
			made = append(made, b)
		}
		if d.opts.afterWrite != nil {
			err = d.opts.afterWrite(err)
		}
		if err != nil {
			return nil, fmt.Errorf("flush memtable: %w", err)
		}
	}
	d.m.flushSeconds.Observe(time.Since(start).Seconds())
	if len(made) > 0 { // queries for the present need no other one
		if err := made[len(made)-1].Remember(d.ctx, m.Ordered()); err != nil {
			return nil, fmt.Errorf("flush memtable: %w", err)
		}
	}
	m.blocks = made
	return made, nil
}
