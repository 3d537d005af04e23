// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/table"
)

// SeriesLimit determines when a Batch rejects new series. Samples of existing series are not
// affected. Only the proposer enforces the limit, and Apply never does, so nodes need not agree on
// it.
type SeriesLimit struct {
	// Series limits the number of series, and LabelBytes the total size of their labels. 0 means no
	// limit.
	Series, LabelBytes int64
	// Node and LabelNode are the nodes whose capacities set Series and LabelBytes, respectively.
	Node, LabelNode string
	// Short is the ID of a node that is currently low on memory, or empty. While it is set, new
	// series are rejected.
	Short string
}

// LimitSeries sets the series limit that this node enforces.
func (f *FSM) LimitSeries(l SeriesLimit) { f.limiter.limit.Store(&l) }

// SeriesLimit returns the series limit in effect.
func (f *FSM) SeriesLimit() SeriesLimit { return *f.limiter.limit.Load() }

// ExceedsSeriesLimit reports whether the series limit forbids creating the series ls in a separate
// local store, such as that of island mode, that already has the given number of series. A series
// that exists in the replicated state is always allowed.
func (f *FSM) ExceedsSeriesLimit(series int64, ls labels.Labels) bool {
	l := f.limiter.limit.Load()
	return (l.Short != "" || l.Series > 0 && series >= l.Series) && f.table.Load().ByLabels(ls) == nil
}

// seriesLimitAdvice explains why new series are rejected and what to do about it. The text is a
// single line, because remote-write senders log only the first line of a response.
func (f *FSM) seriesLimitAdvice() string {
	l, t := f.SeriesLimit(), f.table.Load()
	var b strings.Builder
	b.WriteString("too many series, new series are rejected")
	if g := f.cardinality.Growth(t); g.Metric != "" {
		fmt.Fprintf(&b, ": metric %s is growing", g.Metric)
		if g.Label != "" {
			fmt.Fprintf(&b, " because of label %s", g.Label)
		}
		b.WriteString("; drop it at the source and delete the series")
	}
	switch {
	case l.Short != "":
		fmt.Fprintf(&b, ", or give node %s more memory, because it is running low", l.Short)
	case l.Series > 0 && t.N.Load()+f.limiter.pending.series.Load() >= l.Series:
		fmt.Fprintf(&b, ", or raise the limit of %d, which is set by --storage.max-series or the memory of node %s", l.Series, l.Node)
	default:
		fmt.Fprintf(&b, ", or give node %s more memory, because it can hold only %d MB of labels", l.LabelNode, l.LabelBytes>>20)
	}
	return b.String()
}

// seriesLimiter enforces the SeriesLimit for the batches of this node. It is safe for concurrent
// use.
type seriesLimiter struct {
	limit   atomic.Pointer[SeriesLimit]
	pending pendingSeries
}

// Series marked with Batch.UseSeriesReserve may exceed the limit by 1/reserveDivisor.
const reserveDivisor = 16

// isFull reports whether a new series with size bytes of labels would exceed the limit. applied is
// the log index up to which the series table is current.
func (s *seriesLimiter) isFull(current *atomic.Pointer[table.Table], applied uint64, size int64, reserved bool) bool {
	s.pending.releaseApplied(applied)
	l, t := s.limit.Load(), current.Load()
	n, bytes := t.N.Load()+s.pending.series.Load(), t.Bytes.Load()+s.pending.bytes.Load()+size
	if reserved {
		return l.Series > 0 && n >= l.Series+l.Series/reserveDivisor ||
			l.LabelBytes > 0 && bytes > l.LabelBytes+l.LabelBytes/reserveDivisor
	}
	return l.Short != "" || l.Series > 0 && n >= l.Series || l.LabelBytes > 0 && bytes > l.LabelBytes
}

// pendingSeries counts the new series of batches that are not in this node's series table yet.
// Without it, many concurrent batches could exceed the limit together.
type pendingSeries struct {
	series, bytes atomic.Int64
	hasReleases   atomic.Bool // Whether releases is non-empty.

	mu       sync.Mutex // Protects releases.
	releases []pendingRelease
}

// pendingRelease describes series that stop being pending once the entry at index is applied.
type pendingRelease struct {
	index         uint64
	series, bytes int64
}

func (p *pendingSeries) add(series, bytes int64) {
	p.series.Add(series)
	p.bytes.Add(bytes)
}

// releaseAt schedules a batch's series to be released when this node applies the entry at x.index,
// which may be long after the entry is committed.
func (p *pendingSeries) releaseAt(x pendingRelease) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.releases = append(p.releases, x)
	p.hasReleases.Store(true)
}

// releaseApplied releases the series of all entries up to the applied index.
func (p *pendingSeries) releaseApplied(applied uint64) {
	if !p.hasReleases.Load() {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.releases = slices.DeleteFunc(p.releases, func(x pendingRelease) bool {
		if x.index > applied {
			return false
		}
		p.add(-x.series, -x.bytes)
		return true
	})
	p.hasReleases.Store(len(p.releases) > 0)
}
