// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

import (
	"sync/atomic"
	"unsafe"

	"github.com/deucaliondb/deucalion/fsm/dedup"
)

// Heap sizes of the parts of a table.
const (
	seriesBytes = int64(unsafe.Sizeof(Series{})) + 10 // Includes its bucket in the hashIndex.
	pageBytes   = int64(unsafe.Sizeof(Page{}))
	// slabBytes includes the timestamps that a snapshot copies.
	slabBytes    = int64(unsafe.Sizeof(slab{})+unsafe.Sizeof(Rows{})) + 8*slabSize
	pairsBytes   = int64(unsafe.Sizeof([slabSize]dedup.Pair{}))
	membersBytes = int64(unsafe.Sizeof(memberSlab{}))
	// ownedBytes covers a series in Owner.series and in Rows.owners.
	ownedBytes  = 32
	tenantBytes = 40
	// valueBytes covers a distinct label value in a Cardinality.
	valueBytes = 32
)

// size counts the parts of a table, so that its memory can be computed without a lock.
type size struct{ slabs, pages, pairSlabs, memberSlabs, labels, owned, tenants atomic.Int64 }

func (s *size) setLayout(l *layout) {
	s.slabs.Store(int64(len(l.slabs)))
	s.pages.Store(int64(l.pages))
}

// MemoryBytes returns the heap memory of the table, including the label sets but not the HA
// deduplication state. It does not lock t.
func (t *Table) MemoryBytes() int64 {
	labelSets := t.Bytes.Load()
	labelSets += labelSets / 16 // The allocator rounds up to a size class.
	return labelSets + t.N.Load()*seriesBytes + t.size.slabs.Load()*slabBytes + t.size.pages.Load()*pageBytes +
		t.size.owned.Load()*ownedBytes + t.size.tenants.Load()*tenantBytes
}

// PairBytes returns the heap memory of the HA deduplication state. It does not lock t.
func (t *Table) PairBytes() int64 {
	return t.size.pairSlabs.Load()*pairsBytes + t.size.memberSlabs.Load()*membersBytes + t.Elections.MemoryBytes()
}

// NumLabels returns the number of labels of all series. It does not lock t.
func (t *Table) NumLabels() int64 { return t.size.labels.Load() }

// NumValues estimates the number of distinct label pairs in t. It is the number at the last update,
// reduced in proportion if series have been dropped since. It does not lock c or t.
func (c *Cardinality) NumValues(t *Table) int64 {
	values, counted := c.numValues.Load(), c.numSeries.Load()
	if n := t.N.Load(); n < counted {
		return values * n / counted
	}
	return values
}

// MemoryBytes returns the heap memory that the counts for t take. It does not lock c or t.
func (c *Cardinality) MemoryBytes(t *Table) int64 { return c.NumValues(t) * valueBytes }
