// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/internal/fairshare"
)

// SeriesLimit determines when a Batch rejects the new series of tenants that exceed their fair
// share. Other tenants may use a reserve above the limit; see package fairshare. Samples of
// existing series are not affected. Only the proposer enforces the limit, and Apply never does, so
// nodes need not agree on it.
type SeriesLimit struct {
	// Series limits the number of series, and LabelBytes the total size of their labels. 0 means no
	// limit.
	Series, LabelBytes int64
	// Node and LabelNode are the nodes whose capacities set Series and LabelBytes, respectively.
	Node, LabelNode string
	// Short is the ID of a node that is currently low on memory, or empty. While it is set, only
	// rule output and reserved series are created.
	Short string

	// Bytes limits the size of all series, as computed by NominalBytes. 0 means no limit.
	Bytes int64
	// BytesNode is the node whose memory sets Bytes.
	BytesNode string
	// BytesSeries is the estimated number of series at which Bytes is reached. It is not enforced.
	BytesSeries int64
}

// SeriesReserve is the fraction by which tenants within their fair share may exceed a SeriesLimit.
const SeriesReserve = fairshare.Reserve

// exhaustedLogInterval is how often a node repeats the warning that all new series are rejected.
const exhaustedLogInterval = time.Minute

// Effective returns the number of series at which the limit is expected to be reached, or 0 if
// there is no limit, and the node that sets it.
func (l SeriesLimit) Effective() (series int64, node string) {
	if l.BytesSeries > 0 && (l.Series == 0 || l.BytesSeries < l.Series) {
		return l.BytesSeries, l.BytesNode
	}
	return l.Series, l.Node
}

// seriesSize is the size of a set of series.
type seriesSize struct{ series, labelBytes int64 }

func sizeOf(ls labels.Labels) seriesSize { return seriesSize{1, int64(ls.ByteSize())} }

func (s seriesSize) plus(x seriesSize) seriesSize {
	return seriesSize{s.series + x.series, s.labelBytes + x.labelBytes}
}

// dimension is one of the three limits in a SeriesLimit.
type dimension int

const (
	bySeries dimension = iota
	byLabelBytes
	byBytes
	numDimensions
)

// fraction returns s as a fraction of one limit, or 0 if that limit is not set.
func (l *SeriesLimit) fraction(d dimension, s seriesSize) float64 {
	used, limit := s.series, l.Series
	switch d {
	case byLabelBytes:
		used, limit = s.labelBytes, l.LabelBytes
	case byBytes:
		used, limit = NominalBytes(s.series, s.labelBytes), l.Bytes
	}
	if limit == 0 {
		return 0
	}
	return float64(used) / float64(limit)
}

// level returns s as a fraction of the limit that it is closest to, and that limit.
func (l *SeriesLimit) level(s seriesSize) (level float64, closest dimension) {
	for d := range numDimensions {
		if x := l.fraction(d, s); x > level {
			level, closest = x, d
		}
	}
	return level, closest
}

// seriesLimiter enforces the SeriesLimit for the batches of this node. It is safe for concurrent
// use.
type seriesLimiter struct {
	limit      atomic.Pointer[SeriesLimit]
	pending    pendingSeries
	offenders  offenderLog
	shareBytes atomic.Int64 // Heap memory of shares.
	warnedAt   atomic.Int64 // When logExhausted last logged, in Unix nanoseconds.

	mu     sync.Mutex // Protects shares. Only taken close to the limit.
	shares shareTracker
}

// LimitSeries sets the series limit that this node enforces.
func (f *FSM) LimitSeries(l SeriesLimit) {
	f.limiter.limit.Store(&l)
	f.releasePending()
	if level, _ := l.level(f.tableSize().plus(f.limiter.pending.size())); level <= fairshare.ChargedFrom {
		f.withShares(func(s *shareTracker) { s.free() })
	}
	f.logExhausted(&l)
}

// logExhausted warns while l rejects the new series of every job. That happens without any
// offender when a node returns that the series have outgrown.
func (f *FSM) logExhausted(l *SeriesLimit) {
	node := l.Short
	if level, closest := l.level(f.tableSize()); node == "" && level >= fairshare.Ordinary.Ceiling() {
		node = [numDimensions]string{bySeries: l.Node, byLabelBytes: l.LabelNode, byBytes: l.BytesNode}[closest]
	}
	now, last := time.Now().UnixNano(), f.limiter.warnedAt.Load()
	if node != "" && time.Duration(now-last) >= exhaustedLogInterval && f.limiter.warnedAt.CompareAndSwap(last, now) {
		limit, _ := l.Effective()
		f.logger.Warn("Rejecting the new series of all jobs because the series exceed the capacity of a node; "+
			"give that node more memory, raise its --storage.max-series, or stop it",
			"limiting_node", node, "series", f.SeriesCount(), "limit", limit)
	}
}

// SeriesLimit returns the series limit in effect.
func (f *FSM) SeriesLimit() SeriesLimit { return *f.limiter.limit.Load() }

// SeriesLevel returns the size of the series table as a fraction of the series limit, or 0 if there
// is no limit.
func (f *FSM) SeriesLevel() float64 {
	level, _ := f.limiter.limit.Load().level(f.tableSize())
	return level
}

// ExceedsSeriesLimit reports whether the series limit forbids creating the series ls in a separate
// local store, such as that of island mode, that already has the given number of series. A series
// that exists in the replicated state is always allowed.
func (f *FSM) ExceedsSeriesLimit(series int64, ls labels.Labels) bool {
	l := f.limiter.limit.Load()
	limit, _ := l.Effective()
	return (l.Short != "" || limit > 0 && series >= limit) && f.table.Load().ByLabels(ls) == nil
}

// ExceedsFairShare reports whether a job is losing new series to the series limit, or would lose
// its next ones.
func (f *FSM) ExceedsFairShare(job string) (exceeds bool) {
	if f.limiter.offenders.hasJob(job) {
		return true
	}
	level := f.SeriesLevel()
	if level < 1 {
		return false
	}
	f.withShares(func(s *shareTracker) {
		t := f.table.Load()
		s.update(t, f.limiter.limit.Load(), f.tableSize())
		exceeds = s.ledger.Exceeds(uint64(t.TenantOf(labels.FromStrings(model.JobLabel, job))), fairshare.Ordinary.Ceiling()-level)
	})
	return exceeds
}

func (f *FSM) tableSize() seriesSize { return seriesSize{f.SeriesCount(), f.LabelBytes()} }

func (f *FSM) withShares(fn func(*shareTracker)) {
	f.limiter.mu.Lock()
	defer f.limiter.mu.Unlock()
	fn(&f.limiter.shares)
	f.limiter.shareBytes.Store(f.limiter.shares.memoryBytes())
}

// releasePending stops counting the series of batches that this node has applied or abandoned.
func (f *FSM) releasePending() {
	for _, r := range f.limiter.pending.releaseApplied(f.applied.index.Load()) {
		f.withShares(func(s *shareTracker) { s.release(r) })
	}
}

// admitSeries decides whether a batch may create the series ls. Close to the limit, it charges an
// admitted series to r.
func (f *FSM) admitSeries(ls labels.Labels, class fairshare.Class, r *reservation) (cause fairshare.Cause) {
	f.releasePending()
	l, applied := f.limiter.limit.Load(), f.tableSize()
	if l.Short != "" && class == fairshare.Ordinary {
		return fairshare.Exhausted
	}
	before := applied.plus(f.limiter.pending.size())
	after := before.plus(sizeOf(ls))
	level, _ := l.level(after)
	if level <= fairshare.ChargedFrom {
		return fairshare.None
	}
	// Pending series may take only half of the room. They may never be committed, or be pending in
	// several batches, which must not cost other tenants their series.
	beforeLevel, _ := l.level(before)
	appliedLevel, _ := l.level(applied)
	room := max(class.Ceiling()-beforeLevel, (class.Ceiling()-max(appliedLevel, 1))/2)
	f.withShares(func(s *shareTracker) {
		s.update(f.table.Load(), l, after)
		c := s.charge(ls)
		if level > 1 {
			cause = s.ledger.Check(c, class, room)
		}
		if cause == fairshare.None {
			s.reserve(r, c)
		}
	})
	return cause
}
