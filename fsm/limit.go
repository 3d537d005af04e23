// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/fsm/fairshare"
)

// SeriesLimit determines when a Batch rejects the new series of jobs that exceed their fair share.
// Other jobs may use a reserve above the limit; see package fairshare. Samples of existing series
// are not affected. Only the proposer enforces the limit, and Apply never does, so nodes need not
// agree on it.
type SeriesLimit struct {
	// Series limits the number of series. 0 means no limit.
	Series int64
	// Node is the node whose capacity sets Series.
	Node string
	// Short is the ID of a node that is currently low on memory, or empty. While it is set, only
	// rule output and the series that report on a scrape are created.
	Short string

	// Bytes limits the size of all series, as computed by NominalBytes. 0 means no limit.
	Bytes int64
	// BytesNode is the node whose memory sets Bytes.
	BytesNode string
	// BytesSeries is the estimated number of series at which Bytes is reached. It is not enforced.
	BytesSeries int64
}

// SeriesReserve is the fraction by which jobs within their fair share may exceed a SeriesLimit.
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

func (l *SeriesLimit) hasLowMemoryNode() bool { return l.Short != "" }

// seriesSize is the size of a set of series.
type seriesSize struct{ series, labelBytes int64 }

func sizeOf(ls labels.Labels) seriesSize { return seriesSize{1, int64(ls.ByteSize())} }

func (s seriesSize) plus(x seriesSize) seriesSize {
	return seriesSize{s.series + x.series, s.labelBytes + x.labelBytes}
}

// dimension is one of the two limits in a SeriesLimit.
type dimension int

const (
	bySeries dimension = iota
	byBytes
	numDimensions
)

// usageOf returns s as a fraction of one limit, or 0 if that limit is not set.
func (l *SeriesLimit) usageOf(d dimension, s seriesSize) float64 {
	used, limit := s.series, l.Series
	if d == byBytes {
		used, limit = NominalBytes(s.series, s.labelBytes), l.Bytes
	}
	if limit == 0 {
		return 0
	}
	return float64(used) / float64(limit)
}

// closest returns the limit of which s uses the largest fraction.
func (l *SeriesLimit) closest(s seriesSize) (closest dimension) {
	highest := 0.0
	for d := range numDimensions {
		if usage := l.usageOf(d, s); usage > highest {
			highest, closest = usage, d
		}
	}
	return closest
}

// usage returns s as a fraction of the closest limit. At 1, the limit is reached.
func (l *SeriesLimit) usage(s seriesSize) (usage float64) {
	for d := range numDimensions {
		usage = max(usage, l.usageOf(d, s))
	}
	return usage
}

// headroom returns the fraction of the limit that is still available to new series of a class.
// applied is the size of the series table, and withPending includes the series of batches in
// flight.
func (l *SeriesLimit) headroom(class fairshare.Class, applied, withPending seriesSize) float64 {
	afterPending := class.Ceiling() - l.usage(withPending)
	// Pending series may never be committed, or be pending in several batches. That must not cost
	// other jobs their series, so half of the unused reserve always stays available.
	unusedReserve := class.Ceiling() - max(l.usage(applied), 1)
	return max(afterPending, unusedReserve/2)
}

// seriesLimiter enforces the SeriesLimit for the batches of this node. Safe for concurrent use.
type seriesLimiter struct {
	limit      atomic.Pointer[SeriesLimit]
	pending    pendingSeries
	offenders  offenderLog
	shareBytes atomic.Int64   // Heap memory of shares.
	warning    rate.Sometimes // Used by logExhausted.

	mu     sync.Mutex // Protects shares. Only taken close to the limit.
	shares shareTracker
}

// LimitSeries sets the series limit that this node enforces.
func (f *FSM) LimitSeries(l SeriesLimit) {
	f.local.limiter.limit.Store(&l)
	f.releasePending()
	if l.usage(f.tableSize().plus(f.local.limiter.pending.size())) <= fairshare.AccountingThreshold {
		f.withShares(func(s *shareTracker) { s.free() })
	}
	f.logExhausted(&l)
}

// logExhausted warns while l rejects the new series of every job. That can happen although no job
// exceeds its share, when a node returns that the series have outgrown.
func (f *FSM) logExhausted(l *SeriesLimit) {
	node := l.Short
	if size := f.tableSize(); !l.hasLowMemoryNode() && l.usage(size) >= fairshare.Ordinary.Ceiling() {
		node = [numDimensions]string{bySeries: l.Node, byBytes: l.BytesNode}[l.closest(size)]
	}
	if node == "" {
		return
	}
	f.local.limiter.warning.Do(func() {
		limit, _ := l.Effective()
		f.logger.Warn("Rejecting the new series of all jobs because the series exceed the capacity of a node; "+
			"give that node more memory, raise its --storage.max-series, or stop it",
			"limiting_node", node, "series", f.SeriesCount(), "limit", limit)
	})
}

// SeriesLimit returns the series limit in effect.
func (f *FSM) SeriesLimit() SeriesLimit { return *f.local.limiter.limit.Load() }

// SeriesLevel returns the size of the series table as a fraction of the series limit, or 0 if there
// is no limit.
func (f *FSM) SeriesLevel() float64 { return f.local.limiter.limit.Load().usage(f.tableSize()) }

// ExceedsFairShare reports whether the source of a series is an offender that is losing new series
// to the series limit, or would lose its next ones.
func (f *FSM) ExceedsFairShare(ls labels.Labels) (exceeds bool) {
	if f.local.limiter.offenders.hasSourceOf(ls) {
		return true
	}
	usage := f.SeriesLevel()
	if usage < 1 {
		return false
	}
	f.withShares(func(s *shareTracker) {
		s.update(f.replicated.table.Load(), f.local.limiter.limit.Load(), f.tableSize())
		exceeds = s.ledger.Exceeds(s.costOf(ls), fairshare.Ordinary.Ceiling()-usage)
	})
	return exceeds
}

func (f *FSM) tableSize() seriesSize { return seriesSize{f.SeriesCount(), f.LabelBytes()} }

func (f *FSM) withShares(fn func(*shareTracker)) {
	f.local.limiter.mu.Lock()
	defer f.local.limiter.mu.Unlock()
	fn(&f.local.limiter.shares)
	f.local.limiter.shareBytes.Store(f.local.limiter.shares.memoryBytes())
}

// releasePending stops counting the series of batches that this node has applied or abandoned.
func (f *FSM) releasePending() {
	for _, r := range f.local.limiter.pending.releaseApplied(f.local.applied.index.Load()) {
		f.withShares(func(s *shareTracker) { s.release(r) })
	}
}

// admitSeries decides whether a batch may create the series ls. Close to the limit, it adds the
// cost of an admitted series to r. The Blame is only set for a rejected series.
func (f *FSM) admitSeries(ls labels.Labels, class fairshare.Class, r *reservation) (cause fairshare.Cause, blame fairshare.Blame) {
	f.releasePending()
	l, applied := f.local.limiter.limit.Load(), f.tableSize()
	if l.hasLowMemoryNode() && class == fairshare.Ordinary {
		return fairshare.Exhausted, fairshare.Blame{Series: ls}
	}
	withPending := applied.plus(f.local.limiter.pending.size())
	withNew := withPending.plus(sizeOf(ls))
	usage := l.usage(withNew)
	if usage <= fairshare.AccountingThreshold {
		return fairshare.None, fairshare.Blame{}
	}
	headroom := l.headroom(class, applied, withPending)
	f.withShares(func(s *shareTracker) {
		s.update(f.replicated.table.Load(), l, withNew)
		c := s.costOf(ls)
		if usage > 1 {
			cause = s.ledger.Check(c, class, headroom)
		}
		if cause == fairshare.None {
			s.reserve(r, c)
		} else {
			blame = s.ledger.Blame(c, cause)
		}
	})
	return cause, blame
}
