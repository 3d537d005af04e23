// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"runtime"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/index"
)

// prefetchSeries is the number of series that are loaded into the CPU cache at a time.
const prefetchSeries = 64

// prefetchingPostings loads series into the CPU cache before they are read. Each series takes
// several cache misses, but those of different series can overlap.
type prefetchingPostings struct {
	index.Postings
	table *Table
	rest  []storage.SeriesRef // The series that have not been loaded.
	ahead int                 // The number of loaded series that Next has yet to return.
}

// Next implements index.Postings.
func (p *prefetchingPostings) Next() bool {
	if p.ahead == 0 {
		p.ahead = min(prefetchSeries, len(p.rest))
		runtime.KeepAlive(p.table.prefetchForReading(p.rest[:p.ahead]))
		p.rest = p.rest[p.ahead:]
	}
	p.ahead--
	return p.Postings.Next()
}

// prefetchForReading loads the labels and open chunks of the series. The result only keeps the
// compiler from removing the loads.
func (t *Table) prefetchForReading(refs []storage.SeriesRef) (sum int64) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, ref := range refs {
		s := t.at(ref)
		sum += s.maxt + int64(s.labels.ByteSize())
	}
	var buf [256]byte
	for _, ref := range refs {
		s := t.at(ref)
		if len(s.bytes) > 0 {
			sum += int64(s.bytes[0]) + int64(s.bytes[len(s.bytes)-1])
		}
		if s.labels.ByteSize() <= uint64(len(buf)) {
			s.labels.Bytes(buf[:])
		}
	}
	return sum + int64(buf[0])
}
