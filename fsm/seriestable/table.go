// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package seriestable implements the series table of the state machine. It maps between series IDs and
// labels, and tracks the newest timestamp, the owner and the HA deduplication state of each series.
// It also computes cardinality statistics.
package seriestable

import (
	"hash/maphash"
	"sync"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/dedup"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/storage"
)

// Kind is the type of the newest sample of a series. A float stale marker is converted to that
// type. The memtable forgets the type on every freeze, so it is part of the replicated state.
type Kind uint8

// The sample types. The values are stored in snapshots and must not change.
const (
	Float          Kind = 0
	Histogram      Kind = 1
	FloatHistogram Kind = 2
)

// Series is a row of the series table. It is 80 bytes, a size class of the allocator.
type Series struct {
	ID     uint64
	Labels labels.Labels

	page   atomic.Pointer[Page] // Holds the remaining fields of the series.
	flags  atomic.Uint32        // See Dropped and DenyVerdict.
	keyLen uint32               // Length of the key. See AppendKey.
	keySum uint64               // Hash of the key.
	sum    atomic.Uint64        // See Sum. 0 until it is needed.
	next   *Series              // Next series in the hashIndex bucket. Guarded by Table.mu.

	// After is the series that followed this one in the latest request that contained it. It
	// predicts the next series, because most clients send series in a stable order. The replicas of
	// an HA pair have different orders, so the second element is for standbys (see
	// dedup.Senders.IsStandby).
	After [2]atomic.Pointer[Series]
}

// Table maps IDs and labels to series. Only the apply goroutine modifies it. Proposers look up
// series concurrently.
type Table struct {
	sums *Sums

	NextID uint64 // Only used by the apply goroutine.
	// N is the number of series.
	N     atomic.Int64
	Bytes atomic.Int64 // Total size of all label sets.
	// Senders tracks the HA replicas.
	Senders dedup.Senders
	// Elections is the HA deduplication state from log format level 11 on.
	Elections dedup.Tracker

	size  size
	drops atomic.Uint64

	// mu guards the fields below. Only the apply goroutine writes them, so it may read the
	// layout without the lock.
	mu sync.RWMutex
	layout
	byHash  hashIndex
	owners  map[string]*Owner
	tenants map[TenantID]tenant
	lastID  uint64 // The highest ID that was inserted.
}

// New returns an empty table. classes must be 0, except in tests that force hash collisions by
// limiting the number of distinct hashes.
func New(sums *Sums, classes uint64) *Table {
	t := &Table{
		sums:    sums,
		NextID:  1,
		byHash:  hashIndex{classes: classes, buckets: []*Series{nil}, filters: []uint8{0}},
		owners:  map[string]*Owner{},
		tenants: map[TenantID]tenant{},
	}
	t.Senders.Reset(nil, 0)
	return t
}

// ByID returns the series with the given ID, or nil if the ID was never assigned or has been
// dropped. Must be called from the apply goroutine.
func (t *Table) ByID(id uint64) *Series {
	p := t.Page(id)
	if p == nil {
		return nil
	}
	return p.Series(id)
}

// Page returns the page for a series ID, or nil if there is none. Must be called from the apply
// goroutine.
func (t *Table) Page(id uint64) *Page { return t.page(id) }

// LookUp is like ByID, but safe for concurrent use.
func (t *Table) LookUp(id uint64) *Series {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.ByID(id)
}

func (t *Table) hashKey(key []byte) uint64 { return t.byHash.class(maphash.Bytes(t.sums.Seed, key)) }

// Hash returns the hash of ls for ByHash.
func (t *Table) Hash(ls labels.Labels) uint64 {
	var buf [512]byte
	return t.hashKey(keyOf(buf[:0], ls))
}

// LeadingKey returns the length of the key of s if raw starts with that key, and 0 otherwise. It
// only compares hashes, as with Sums, so it does not read the labels.
func (s *Series) LeadingKey(seed maphash.Seed, raw []byte) int {
	n := int(s.keyLen)
	if len(raw) < n || maphash.Bytes(seed, raw[:n]) != s.keySum {
		return 0
	}
	return n
}

// ByKey returns the series with the given key (see AppendKey), or nil. Safe for concurrent use.
func (t *Table) ByKey(key []byte) *Series {
	return t.find(t.hashKey(key), func(ls labels.Labels) bool { return HasKey(ls, key) })
}

// ByLabels returns the series with the given labels, or nil. Safe for concurrent use.
func (t *Table) ByLabels(ls labels.Labels) *Series { return t.ByHash(t.Hash(ls), ls) }

// ByHash is like ByLabels, for a caller that has already computed Hash(ls).
func (t *Table) ByHash(hash uint64, ls labels.Labels) *Series {
	return t.find(hash, func(own labels.Labels) bool { return labels.Equal(own, ls) })
}

func (t *Table) find(hash uint64, same func(labels.Labels) bool) *Series {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.byHash.find(hash, same)
}

// Add creates a series with the next ID. Must be called from the apply goroutine.
func (t *Table) Add(ls labels.Labels) *Series { return t.AddHashed(t.HashLabels(ls)) }

// AddHashed is like Add.
func (t *Table) AddHashed(h Hashed) *Series {
	s := t.insert(t.NextID, h)
	s.LastT().Store(storage.NoTime)
	t.NextID++
	return s
}

func (t *Table) insert(id uint64, h Hashed) *Series {
	s := &Series{ID: id, Labels: h.Labels, keyLen: h.keyLen, keySum: h.keySum}
	if id <= t.lastID { // Compaction restores the order.
		t.Elections.Lock()
		defer t.Elections.Unlock()
		defer t.compact()
	}
	t.mu.Lock()
	p := t.allocate(id, t)
	s.page.Store(p)
	p.mutableRows().series[p.slot(id)] = s
	if p.n == 1 {
		t.size.setLayout(&t.layout)
	}
	t.byHash.add(s)
	t.countTenant(h.tenant, s, 1)
	t.lastID = max(t.lastID, id)
	t.mu.Unlock()
	t.size.labels.Add(int64(h.numLabels))
	t.N.Add(1)
	t.Bytes.Add(int64(h.Labels.ByteSize()))
	return s
}

// Reserve prepares an empty table for about n series, so that its index need not grow step by step.
// No other goroutine may use t yet.
func (t *Table) Reserve(n int) {
	if t.byHash.series == 0 && n > 0 {
		t.byHash.buckets, t.byHash.filters = make([]*Series, n), make([]uint8, n)
	}
}

// Restore adds a series from a snapshot. It is slow unless the IDs ascend. Must be called from the
// apply goroutine.
func (t *Table) Restore(x snapshot.Series) {
	s := t.insert(x.ID, t.HashLabels(x.Labels))
	s.LastT().Store(x.LastT)
	p := s.page.Load()
	p.rows.kinds[p.slot(s.ID)] = Kind(x.Kind)
}

// LowerTimes clamps the newest timestamp of every series to at, after the clocks were set back.
// Must be called from the apply goroutine.
func (t *Table) LowerTimes(at int64) {
	for _, p := range t.slabs {
		for i := range p.lastT {
			if p.lastT[i].Load() > at {
				p.lastT[i].Store(at)
			}
		}
	}
	t.ChangePairs(func(labels.Labels, *dedup.Pair) bool { return true }, func(p *dedup.Pair) { p.LowerTimes(at) })
	t.Elections.Lock()
	defer t.Elections.Unlock()
	t.Elections.LowerTimes(at)
}

// Drop removes the series for which gone returns true, given their labels and newest timestamp, and
// returns their number. Must be called from the apply goroutine.
func (t *Table) Drop(gone func(ls labels.Labels, lastT int64) bool) (dropped int) {
	t.Elections.Lock()
	defer t.Elections.Unlock()
	defer t.Elections.Compact()
	for _, p := range t.slabs {
		for i, s := range p.rows.series {
			if s == nil || !gone(s.Labels, p.lastT[i].Load()) {
				continue
			}
			t.unlink(s)
			dropped++
		}
	}
	t.N.Add(int64(-dropped))
	if dropped > 0 {
		t.drops.Add(1)
	}
	if t.needsCompaction() {
		t.compact()
	}
	return dropped
}

// Drops returns the number of calls to Drop that have removed series. Safe for concurrent use.
func (t *Table) Drops() uint64 { return t.drops.Load() }

func (t *Table) unlink(s *Series) {
	s.flags.Or(droppedFlag)
	t.Bytes.Add(-int64(s.Labels.ByteSize()))
	t.size.labels.Add(-int64(s.Labels.Len()))
	s.After[0].Store(nil)
	s.After[1].Store(nil)
	t.SetOwner(s, nil)
	t.Leave(s)
	if p := s.Pair(false); p != nil {
		t.Senders.MoveSeries(p.Holder, 0)
		*p = dedup.Pair{}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	p := s.page.Swap(droppedPage)
	p.mutableRows().series[p.slot(s.ID)] = nil
	t.byHash.remove(s)
	t.countTenant(t.TenantOf(s.Labels), s, -1)
}
