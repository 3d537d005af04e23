// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"fmt"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/util/memory"
	"github.com/deucaliondb/deucalion/monitor/internal/localdb"
)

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
		bytes += s.db.SeriesBytes()
	}
	return bytes
}

// sampleBytes returns the memory of the samples that are not on the disk.
func (i *Island) sampleBytes() int64 {
	bytes := i.outbox.Bytes()
	if s := i.store.Load(); s != nil {
		bytes += s.db.ChunkBytes()
	}
	return bytes
}

// admits reports whether the series ls may be added to s.
func (i *Island) admits(s *store, ls labels.Labels, class seriesClass) bool {
	n := s.db.NumSeries() + i.pendingSeries.Load()
	if i.opts.FSM.ExceedsSeriesLimit(n-n/reserveDivisor*int64(class), ls) {
		return false
	}
	policy := i.opts.FSM.Memory()
	allowance := policy.OverdraftAllowance(memory.Series)
	allowance -= allowance / reserveDivisor * int64(essentialSeries-class)
	if _, replicated := i.opts.FSM.StoredLabels(ls); class == largeTargetSeries && !replicated {
		allowance = policy.Allowance(memory.Series)
	}
	return policy.Used(memory.Series)+localdb.SeriesBytes(ls) <= allowance
}
