// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/storage/memtable"
)

const (
	// seriesExtraBytes is what a series needs besides its entry and its postings: its first chunk, its
	// slots in the index by labels, and the record of its writer.
	seriesExtraBytes = 32 + 12 + 28

	// As in package storage, a table is not full before it has this many bytes of samples, because the
	// cost of a flush mostly depends on the number of series.
	minBytesPerSeries = 48
	minTableBytes     = 1 << 20
	// maxTableBytes applies to a process without a memory limit.
	maxTableBytes = 1 << 30
	// appenderDivisor sets the part of a full table that histogram appenders may use.
	appenderDivisor = 2
	// spikeBytesPerSeries leaves room for all series to begin their second chunk at once.
	spikeBytesPerSeries = 256

	// returnTime is how long a new table reserves memory for the live series of the previous one.
	returnTime = time.Minute
	// dbLookback is how long a series without a stale marker counts as live.
	dbLookback = 5 * time.Minute
)

type seriesUsage struct{ series, bytes int64 }

// IsHalfFull reports whether a node may lack the memory to have its series in two memtables.
func IsHalfFull(p *memory.Policy) bool { return p.Used(memory.Series) > p.Allowance(memory.Series)/2 }

// SeriesBytes returns the memory of a series that the replicated state lacks.
func SeriesBytes(ls labels.Labels) int64 {
	return memtable.SeriesBytes(ls) + seriesExtraBytes + int64(ls.ByteSize())
}

// SeriesBytes returns the memory of the series and of their writers, beyond what the replicated state
// has reserved for its own memtable and does not use.
func (db *DB) SeriesBytes() int64 {
	table := max(db.parts.Load().active().seriesBytes.Load(), db.returning.Load().bytes)
	return max(0, table+db.Writers.Bytes()-db.opts.FSM.IdleMemtableBytes())
}

// NumSeries returns the number of series in memory, including those that are about to return to it.
func (db *DB) NumSeries() int64 {
	return max(db.parts.Load().active().numSeries.Load(), db.returning.Load().series)
}

// SampleBytes returns the memory that a flush would free.
func (db *DB) SampleBytes() int64 {
	p := db.parts.Load()
	bytes := p.sampleBytes()
	for _, t := range p.frozen() {
		bytes += t.seriesBytes.Load()
	}
	return bytes
}

func (p *parts) sampleBytes() (bytes int64) {
	for _, t := range p.tables {
		bytes += t.sampleBytes.Load()
	}
	return bytes
}

// IsOverfull reports whether samples have arrived faster than they could be flushed or dropped.
func (db *DB) IsOverfull() bool {
	return db.parts.Load().sampleBytes() > max(3*db.keptBytes(), spikeBytesPerSeries*db.NumSeries())
}

// flushBytes returns the size of its samples at which t is flushed. It leaves room for the next table.
func (db *DB) flushBytes(t *table) int64 {
	allowance := db.opts.FSM.Memory().Allowance(memory.Samples)
	if allowance == memory.Unlimited {
		return maxTableBytes
	}
	return max((allowance-t.seriesBytes.Load())/2, minBytesPerSeries*t.numSeries.Load(), minTableBytes)
}

// keptBytes returns the size of the samples that stay in memory if they cannot be flushed.
func (db *DB) keptBytes() int64 {
	allowance := db.opts.FSM.Memory().MaxAllowance(memory.Samples)
	if allowance == memory.Unlimited {
		return max(maxTableBytes, minBytesPerSeries*db.NumSeries())
	}
	return max(allowance/2, minBytesPerSeries*db.NumSeries(), minTableBytes)
}

// expectReturn reserves the memory of the live series of t, which is about to be frozen. New series
// would otherwise take that memory before the next scrapes of the others.
func (db *DB) expectReturn(t *table) {
	total := t.numSeries.Load()
	if total == 0 || !db.opts.IsGrowing() {
		return
	}
	live := max(0, total-countEnded(t, dbLookback, true))
	db.returning.Store(&seriesUsage{series: live, bytes: t.seriesBytes.Load() / total * live})
}

// newestTimeOf returns the newest timestamp of t. A target can expose one in the future.
func newestTimeOf(t *table) int64 {
	_, maxt := t.Bounds()
	return min(maxt, time.Now().UnixMilli())
}

// countEnded returns the number of series without a sample in the last span. See memtable.Table.CountEnded.
func countEnded(t *table, span time.Duration, countStale bool) int64 {
	if t.Empty() {
		return t.numSeries.Load()
	}
	return int64(t.CountEnded(newestTimeOf(t)-span.Milliseconds(), countStale))
}
