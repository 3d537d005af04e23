// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// The memory of a series in a tsdb.Head, whose full chunks are on disk.
const (
	HeadSeriesBytes = 620 // The series, its index entries, and a half-full chunk.
	headLabelBytes  = 12  // The posting of one label.
)

// SeriesBytes returns the memory that the local store needs for ls.
func SeriesBytes(ls labels.Labels) int64 {
	return HeadSeriesBytes + headLabelBytes*int64(ls.Len()) + int64(ls.ByteSize())
}

// headMeter counts the memory of the local store's series. It implements
// tsdb.SeriesLifecycleCallback.
type headMeter struct{ bytes atomic.Int64 }

func (*headMeter) PreCreation(labels.Labels) error { return nil }

func (m *headMeter) PostCreation(ls labels.Labels) { m.bytes.Add(SeriesBytes(ls)) }

func (m *headMeter) PostDeletion(deleted map[chunks.HeadSeriesRef]labels.Labels) {
	for _, ls := range deleted {
		m.bytes.Add(-SeriesBytes(ls))
	}
}

// SeriesBytes returns the memory of the series and of their writers.
func (db *DB) SeriesBytes() int64 { return db.meter.bytes.Load() + db.Writers.Bytes() }

// ChunkBytes returns the memory of the full chunks that db cannot write to the disk.
func (db *DB) ChunkBytes() int64 {
	if m := db.memory.Load(); m != nil {
		return m.bytes.Load()
	}
	return 0
}

// NumSeries returns the number of series in the tier for new samples.
func (db *DB) NumSeries() int64 { return int64(db.writable().Head().NumSeries()) }
