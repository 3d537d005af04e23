// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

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

// population are the series of the replicated state, and how many there may be. Goroutine-safe.
type population struct {
	table       atomic.Pointer[table.Table] // the applier writes it
	cardinality table.Cardinality
	limit       atomic.Pointer[SeriesLimit]
	pending     pendingSeries
}

// SeriesCount returns the number of series in the replicated series table.
func (p *population) SeriesCount() int64 { return p.table.Load().N.Load() }

// LimitSeries sets the series limit that this node enforces.
func (p *population) LimitSeries(l SeriesLimit) { p.limit.Store(&l) }

// SeriesLimit returns the series limit in effect.
func (p *population) SeriesLimit() SeriesLimit { return *p.limit.Load() }

// LabelBytes returns the total size of the labels of all series.
func (p *population) LabelBytes() int64 { return p.table.Load().Bytes.Load() }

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

func (u *pendingSeries) add(series, bytes int64) {
	u.series.Add(series)
	u.bytes.Add(bytes)
}

// releaseAt schedules a batch's series to be released when this node applies the entry at x.index,
// which may be long after the entry is committed.
func (u *pendingSeries) releaseAt(x pendingRelease) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.releases = append(u.releases, x)
	u.hasReleases.Store(true)
}

// releaseApplied releases the series of all entries up to the applied index.
func (u *pendingSeries) releaseApplied(applied uint64) {
	if !u.hasReleases.Load() {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.releases = slices.DeleteFunc(u.releases, func(x pendingRelease) bool {
		if x.index > applied {
			return false
		}
		u.add(-x.series, -x.bytes)
		return true
	})
	u.hasReleases.Store(len(u.releases) > 0)
}

// Series marked with Batch.Reserved may exceed the limit by 1/reserveDivisor.
const reserveDivisor = 16

// isFull reports whether a new series with size bytes of labels would exceed the limit. applied is
// the log index up to which t is current.
func (p *population) isFull(applied uint64, size int64, reserved bool) bool {
	p.pending.releaseApplied(applied)
	l, t := p.limit.Load(), p.table.Load()
	n, bytes := t.N.Load()+p.pending.series.Load(), t.Bytes.Load()+p.pending.bytes.Load()+size
	if reserved {
		return l.Series > 0 && n >= l.Series+l.Series/reserveDivisor || l.LabelBytes > 0 && bytes > l.LabelBytes+l.LabelBytes/reserveDivisor
	}
	return l.Short != "" || l.Series > 0 && n >= l.Series || l.LabelBytes > 0 && bytes > l.LabelBytes
}

// FullBeside reports whether the series limit forbids creating the series ls in a separate local
// store, such as that of island mode, that already has the given number of series. A series that
// exists in the replicated state is always allowed.
func (p *population) FullBeside(series int64, ls labels.Labels) bool {
	l := p.limit.Load()
	return (l.Short != "" || l.Series > 0 && series >= l.Series) && p.table.Load().ByLabels(ls) == nil
}

// seriesLimitAdvice explains why new series are rejected and what to do about it. The text is a
// single line, because remote-write senders log only the first line of a response.
func (p *population) seriesLimitAdvice() string {
	l, t := p.SeriesLimit(), p.table.Load()
	var b strings.Builder
	b.WriteString("too many series, new series are rejected")
	if g := p.cardinality.Growth(t); g.Metric != "" {
		fmt.Fprintf(&b, ": %s grows", g.Metric)
		if g.Label != "" {
			fmt.Fprintf(&b, " by its label %s", g.Label)
		}
		b.WriteString("; drop it at the source and delete the series")
	}
	switch {
	case l.Short != "":
		fmt.Fprintf(&b, ", or give node %s more memory, because it is running low", l.Short)
	case l.Series > 0 && t.N.Load()+p.pending.series.Load() >= l.Series:
		fmt.Fprintf(&b, ", or raise the limit of %d, which is set by --storage.max-series or the memory of node %s", l.Series, l.Node)
	default:
		fmt.Fprintf(&b, ", or give node %s more memory, because it can hold only %d MB of labels", l.LabelNode, l.LabelBytes>>20)
	}
	return b.String()
}

// cardinalityInterval is how often the cardinality statistics are updated for new and dropped
// series.
const cardinalityInterval = 3 * time.Second

func (p *population) cardinalityLoop(ctx context.Context) {
	tick := time.Tick(cardinalityInterval)
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick:
			p.cardinality.Count(p.table.Load())
		}
	}
}

// TopMetrics returns the metrics with the most series, largest first.
func (p *population) TopMetrics() []table.MetricSeries {
	return p.cardinality.TopMetrics(p.table.Load())
}

// Owned returns the labels of the series that owner owns and whose newest sample is older than
// before, in milliseconds. See entry.Claim for ownership.
func (p *population) Owned(owner string, before int64) []labels.Labels {
	return p.table.Load().Owned(owner, before)
}
