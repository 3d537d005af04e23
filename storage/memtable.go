// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"golang.org/x/sync/semaphore"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/memtable"
	"github.com/deucaliondb/deucalion/storage/selectorset"
)

// prepareInterval is how often new series are added to the postings of the active memtable. See
// memtable.Table.Prepare.
const prepareInterval = time.Second

// memtableTier holds samples in memory. It starts out active, is frozen once and then flushed. It is
// released when its reference count drops to zero.
type memtableTier struct {
	*memtable.Table
	// gen identifies the memtable, because series refs are only valid within one generation. At one
	// freeze per second, it stays unique for a century.
	gen     uint32
	created time.Time

	// The apply goroutine writes these fields while the memtable is active. Other goroutines read
	// them only after the freeze.
	refsForgotten bool   // An existing series may be appended to without its Ref. See ForgetRefs.
	pos           uint64 // Log position of the newest entry that may have samples here. Set on freeze.

	// newestPartition is the partition that the samples have reached, or math.MaxInt64 before the
	// first commit. Only the apply goroutine uses it. See advancePartition.
	newestPartition int64

	// deletes is guarded by storeState.mu. Each delete is clamped to the time range that the
	// memtable had when it arrived. The slice is append-only, so readers can keep using their copy.
	deletes []Deletion

	// maxDeletedTime is the highest timestamp that deletes cover. Only the apply goroutine uses it.
	maxDeletedTime int64
	// deletedSeries has the selectors of all deletes that arrived while the memtable was active, so
	// that the sample of another series need not be checked against each. Only the apply goroutine
	// uses it.
	deletedSeries selectorset.Set

	// flushTurn guards blocks and is held while they are written.
	flushTurn *semaphore.Weighted
	// blocks hold all samples of the memtable, including deleted ones. It is nil until the memtable
	// is flushed. The memtable holds one pin on each block.
	blocks []*blocks.Block

	// charge is the memtable's part of store.ledger. It does not change between the freeze and the
	// release.
	charge charge
	store  *storeState

	refs atomic.Int64 // refs is the reference count. It starts at 1, for the store's own reference.
}

func (s *storeState) newMemtable() *memtableTier {
	m := &memtableTier{
		Table: memtable.New(), store: s, created: time.Now(), gen: uint32(s.gen.Add(1)), maxDeletedTime: math.MinInt64,
		newestPartition: math.MaxInt64, flushTurn: semaphore.NewWeighted(1),
	}
	m.LimitAppenders(s.pressure.freezeBytes.Load() / appenderDivisor)
	m.refs.Store(1)
	return m
}

// prepareLoop periodically adds new series to the postings of the active memtable. After a start or
// a snapshot all series are new, and the first query would otherwise have to index them.
func (s *Store) prepareLoop() {
	var quota cpu.QuotaMeter
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-timeutil.Next(prepareInterval):
		}
		if s.opts.Replaying() {
			continue
		}
		s.mu.Lock()
		m := s.active
		m.acquire()
		s.mu.Unlock()
		m.PrepareContext(s.ctx, quota.IsExhausted)
		m.release()
	}
}

func (m *memtableTier) acquire() { m.refs.Add(1) }

// release drops a reference. Dropping the last one unpins the flushed blocks and returns the
// charge, and must not be done with storeState.mu held. It is a no-op on a nil memtable.
func (m *memtableTier) release() {
	if m == nil || m.refs.Add(-1) != 0 {
		return
	}
	m.setCharge(charge{})
	m.store.wakeStalled()
	for _, b := range m.blocks { // No flush is running, because it would hold a reference.
		b.Unpin()
	}
}

// getOrAddSeries returns the ref for a series whose Ref does not point into this memtable, adding
// the series if necessary. Must be called from the apply goroutine.
func (m *memtableTier) getOrAddSeries(ls labels.Labels) storage.SeriesRef {
	if m.refsForgotten {
		ref := m.Find(ls)
		if ref != 0 {
			return ref
		}
	}
	return m.Add(ls)
}

// IndexBytes returns the memory held by the series and postings of the active memtable. It excludes
// samples and label sets. It drops to zero on a freeze, and grows back as the series receive their
// next samples. It takes no locks.
func (s *Store) IndexBytes() int64 { return s.activeTable.Load().IndexBytes() }

// ActiveMinTime returns the oldest timestamp in the active memtable, or math.MaxInt64 if it is empty.
// Safe for concurrent use.
func (s *Store) ActiveMinTime() int64 {
	mint, _ := s.activeTable.Load().Bounds()
	return mint
}
