// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"fmt"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/monitor/island/localdb"
)

// seriesClass determines how much memory a series of the local store may use. An island has the scrape
// caches of all targets, so it may overdraw the pool for retained data. Each class leaves a reserve for
// the next, so that the new series of large targets fail first and alerting fails last.
type seriesClass int64

const (
	largeTargetSeries seriesClass = iota
	smallTargetSeries
	_               // The scrape caches end here.
	knownSeries     // The cluster or the store has accepted it before.
	essentialSeries // Rule output, and report metrics such as up.
)

const (
	// smallTargetSamples is the number of samples up to which a target counts as small.
	smallTargetSamples = 2000
	// reserveDivisor makes each reserve 1/reserveDivisor of the limit.
	reserveDivisor = 32
	// For settleTime, a new island keeps cachedSeriesBytes per replicated series for the scrape caches.
	// The series that the cluster has rejected would otherwise take that memory.
	settleTime        = 5 * time.Minute
	cachedSeriesBytes = 230
	// releaseInterval keeps a node that still applies some samples from writing many small blocks.
	releaseInterval = time.Minute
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

// sampleBytes returns the memory of the samples that are not in blocks.
func (i *Island) sampleBytes() int64 {
	bytes := i.outbox.Bytes()
	if s := i.store.Load(); s != nil {
		bytes += s.db.SampleBytes()
	}
	return bytes
}

// releaseMemtable flushes the replicated memtable if the local store may need its memory. It gets no
// samples in island mode, so a series is then in only one memtable, as it was before.
func (i *Island) releaseMemtable() {
	policy, replicated := i.opts.FSM.Memory(), i.opts.FSM.Storage()
	isRecent := time.Since(time.UnixMilli(i.memtableReleased.Load())) < releaseInterval
	if isRecent || replicated.IndexBytes() == 0 || !localdb.IsHalfFull(policy) {
		return
	}
	chunkBytes := policy.Used(memory.Samples) + policy.Used(memory.OutOfOrder) + policy.Used(memory.Histograms)
	indexBytes := policy.Used(memory.Series) / 2
	free, _ := replicated.DiskBudget().Free()
	if free < chunkBytes+indexBytes { // A flush that runs out of space would stop the node.
		return
	}
	i.freeze()
	if replicated.IndexBytes() == 0 {
		i.memtableReleased.Store(time.Now().UnixMilli())
	}
}

// isKnown reports whether the cluster or the local store has accepted the series before.
func (a *localAppender) isKnown(ls labels.Labels) bool {
	_, isReplicated := a.island.opts.FSM.StoredLabels(ls)
	return isReplicated || a.store.db.Writers.Has(ls)
}

// admit reports whether a series that is not in memory may be added, and reserves its memory. That of a
// known series is reserved already.
func (a *localAppender) admit(ls labels.Labels, class seriesClass) bool {
	i, policy := a.island, a.island.opts.FSM.Memory()
	isKnown := a.isKnown(ls)
	if isKnown {
		class = max(class, knownSeries)
	}
	allowance := policy.OverdraftAllowance(memory.Series)
	if allowance != memory.Unlimited {
		allowance += allowance / reserveDivisor * int64(class-knownSeries+1)
	}
	if isKnown {
		return policy.Used(memory.Series)-i.pendingBytes.Load() <= allowance
	}
	if class == largeTargetSeries && a.pendingSeries >= smallTargetSamples {
		allowance = policy.Allowance(memory.Series) // The overdraft is for churn, and not for growth.
	}
	if class != essentialSeries && time.Since(a.episode.entered) < settleTime {
		allowance -= max(0, cachedSeriesBytes*i.opts.FSM.SeriesCount()-policy.Used(memory.ScrapeCache))
	}
	bytes := localdb.SeriesBytes(ls)
	if policy.Used(memory.Series)+bytes > allowance || i.exceedsMaxSeries(a.store, class) {
		return false
	}
	a.pendingSeries, a.pendingBytes = a.pendingSeries+1, a.pendingBytes+bytes
	i.pendingSeries.Add(1)
	i.pendingBytes.Add(bytes)
	return true
}

// exceedsMaxSeries reports whether --storage.max-series forbids a new series. The limit that follows
// from the memory does not apply, because the island's own scrape caches lower it.
func (i *Island) exceedsMaxSeries(s *store, class seriesClass) bool {
	limit := i.opts.FSM.SeriesLimit().Series
	n := s.db.NumSeries() + i.pendingSeries.Load()
	return limit > 0 && n-n/reserveDivisor*int64(class) >= max(limit, i.opts.FSM.SeriesCount())
}
