// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/internal/memory"
)

// Heap sizes of a series in a memtable.
const (
	memtableSeriesBytes = 170 // The series with its first chunk, and its place in the sort order.
	memtableLabelBytes  = 2   // An entry in a postings list.
	memtableValueBytes  = 36  // A distinct label value.
	memtableChunkBytes  = 64  // The first chunk, which Store.IndexBytes leaves out.
)

// trackSeriesMemory reports the memory of the series to the node's policy.
func (f *FSM) trackSeriesMemory() {
	f.opts.Memory.Track(memory.Series, f.seriesMemory)
	f.opts.Memory.Track(memory.HATracker, func() int64 { return f.replicated.table.Load().PairBytes() })
}

// seriesMemory returns the heap memory of the series, without their samples. It assumes that every
// series is in the active memtable, because most of them return to it right after a freeze.
func (f *FSM) seriesMemory() int64 {
	t := f.replicated.table.Load()
	return t.MemoryBytes() + f.local.cardinality.MemoryBytes(t) + f.memtableMemory(t) + f.local.limiter.shareBytes.Load()
}

// memtableMemory returns the memory of a memtable that has all series of t.
func (f *FSM) memtableMemory(t *seriestable.Table) int64 {
	n := t.N.Load()
	memtable := n*memtableSeriesBytes + t.NumLabels()*memtableLabelBytes + f.local.cardinality.NumValues(t)*memtableValueBytes
	// The number of distinct values lags by a few seconds, which the memtable's own count does not.
	return max(memtable, f.replicated.store.IndexBytes()+n*memtableChunkBytes)
}

// IdleMemtableBytes returns the part of memory.Series that is reserved for the active memtable, but
// not in use. Island mode borrows it, because no samples are applied meanwhile.
func (f *FSM) IdleMemtableBytes() int64 {
	used := f.replicated.store.IndexBytes() * memtableSeriesBytes / (memtableSeriesBytes - memtableChunkBytes)
	return max(0, f.memtableMemory(f.replicated.table.Load())-used)
}

// nominalSeriesBytes is the typical memory of a series apart from its labels.
const nominalSeriesBytes = 500

// NominalBytes returns the size of series in the unit of SeriesLimit.Bytes, given their number and
// the size of their labels. Unlike their real memory, it is the same on all nodes and is known
// before the series are created.
func NominalBytes(series, labelBytes int64) int64 { return series*nominalSeriesBytes + labelBytes }

// SeriesCapacity returns the nominal size of the series that fit into the given memory, if further
// series resemble the existing ones.
func (f *FSM) SeriesCapacity(bytes int64) int64 {
	// The fixed costs of a nearly empty table say nothing about further series, so some series of
	// nominal cost are mixed in.
	const prior = 10_000 * nominalSeriesBytes
	n := f.SeriesCount()
	// During a flush, a series is in two memtables, which cannot be refused. The guaranteed share of
	// the samples covers half of that, and the rest needs headroom here.
	actual := f.seriesMemory() + n*memtableSeriesBytes/2
	return int64(float64(bytes) * float64(NominalBytes(n, f.LabelBytes())+prior) / float64(actual+prior))
}
