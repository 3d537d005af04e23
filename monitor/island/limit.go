// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"fmt"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/util/memory"
)

// The memory of a series in a tsdb.Head, whose full chunks are on disk.
const (
	headSeriesBytes = 620 // The series, its index entries, and a half-full chunk.
	headLabelBytes  = 12  // The posting of one label.
)

// seriesBytes returns the memory that the local store needs for ls.
func seriesBytes(ls labels.Labels) int64 {
	return headSeriesBytes + headLabelBytes*int64(ls.Len()) + int64(ls.ByteSize())
}

// headMeter counts the memory of the local store's series. It implements
// tsdb.SeriesLifecycleCallback.
type headMeter struct{ bytes atomic.Int64 }

func (*headMeter) PreCreation(labels.Labels) error { return nil }

func (m *headMeter) PostCreation(ls labels.Labels) { m.bytes.Add(seriesBytes(ls)) }

func (m *headMeter) PostDeletion(deleted map[chunks.HeadSeriesRef]labels.Labels) {
	for _, ls := range deleted {
		m.bytes.Add(-seriesBytes(ls))
	}
}

// seriesClass determines how much memory a new series of the local store may use. The store holds a
// second copy of every active series, so it may overdraw the pool for retained data. Each class
// leaves a reserve for the next, so that large targets fail first and alerting fails last.
type seriesClass int

const (
	largeTargetSeries seriesClass = iota
	smallTargetSeries
	essentialSeries // Rule output, and report metrics such as up.
)

const (
	// smallTargetSamples is the number of samples up to which a target counts as small.
	smallTargetSamples = 2000
	// reserveDivisor makes each reserve 1/reserveDivisor of the limit.
	reserveDivisor = 32
)

var errStoreFull = fmt.Errorf("%w: the local store of island mode is full; restore the quorum or free disk space, drop series, or give this node more memory",
	fsm.ErrTooManySeries)

// memoryBytes returns the memory of the local store, including the series of open appenders.
func (i *Island) memoryBytes() int64 {
	bytes := i.pendingBytes.Load()
	if s := i.store.Load(); s != nil {
		bytes += s.meter.bytes.Load() + s.writers.Bytes()
	}
	return bytes
}

// chunkBytes returns the memory of the full chunks that s cannot write to the disk. s may be nil.
func (s *store) chunkBytes() int64 {
	if s == nil || s.db.memory.Load() == nil {
		return 0
	}
	return s.db.memory.Load().bytes.Load()
}

// admits reports whether the series ls may be added to s.
func (i *Island) admits(s *store, ls labels.Labels, class seriesClass) bool {
	n := int64(s.db.writable().Head().NumSeries()) + i.pendingSeries.Load()
	if i.opts.FSM.ExceedsSeriesLimit(n-n/reserveDivisor*int64(class), ls) {
		return false
	}
	policy := i.opts.FSM.Memory()
	allowance := policy.OverdraftAllowance(memory.Series)
	allowance -= allowance / reserveDivisor * int64(essentialSeries-class)
	if _, replicated := i.opts.FSM.StoredLabels(ls); class == largeTargetSeries && !replicated {
		allowance = policy.Allowance(memory.Series)
	}
	return policy.Used(memory.Series)+seriesBytes(ls) <= allowance
}
