// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"hash/maphash"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/families"
	"github.com/deucaliondb/deucalion/internal/memory"
)

// The proposer limits the memory of metadata, because Apply must not depend on local memory. Each
// generation has a budget of half the allowance, and is filled in three stages:
//
//  1. Any metadata, up to 1/openDivisor of the budget.
//  2. Families that have series, up to the budget.
//  3. Families that have series, from a reserve of which each source gets only a part. The reserve
//     is counted by each proposer, so it is also available if the log is already over the budget.
const (
	openDivisor = 4
	// reserveSources is the number of flooding sources that it takes to use up the reserve.
	reserveSources = 4
	// metadataLogInterval is the minimum time between two warnings about dropped metadata.
	metadataLogInterval = time.Minute
)

// Reasons for dropping metadata.
const (
	droppedNoSeries = "no_series"
	droppedMemory   = "memory"
)

// metadataLimiter holds a proposer's state for limiting metadata. It is safe for concurrent use.
type metadataLimiter struct {
	pending atomic.Int64 // Cost of the metadata that is being proposed.
	warning rate.Sometimes

	mu         sync.Mutex // Protects the fields below.
	generation uint64     // The generation that the reserve is counted for.
	reserved   map[uint64]struct{}
	bySource   map[string]int64
	total      int64
}

// reserve charges m to its source's part of a reserve of the given size, and reports whether it
// fits. Many targets may propose the same metadata at once, but it is charged only once.
func (l *metadataLimiter) reserve(generation uint64, size int64, source string, hash uint64, cost int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.reserved == nil || l.generation != generation {
		l.generation, l.reserved, l.bySource, l.total = generation, map[uint64]struct{}{}, map[string]int64{}, 0
	}
	if _, ok := l.reserved[hash]; ok {
		return true
	}
	if l.total+cost > size || l.bySource[source]+cost > size/reserveSources {
		return false
	}
	l.reserved[hash] = struct{}{}
	l.bySource[strings.Clone(source)] += cost
	l.total += cost
	return true
}

// Metadata adds the metadata of a metric family, unless it is already stored. Commit drops the
// metadata that does not fit in memory, which does not affect any samples. Metadata does not retain
// family.
func (b *Batch) Metadata(family string, m metadata.Metadata) {
	// A sender may repeat the metadata for each series of the family.
	if string(b.lastFamily) == family && b.lastMetadata == m {
		return
	}
	b.lastFamily, b.lastMetadata = append(b.lastFamily[:0], family...), m
	x := entry.Metadata{Family: family, Metadata: m}
	if family != "" && b.f.replicated.metadata.wants(x) {
		x.Family = strings.Clone(family)
		b.entry.Metadata = append(b.entry.Metadata, x)
	}
}

// limitMetadata removes the metadata that does not fit from the batch. The rest counts as pending
// until the caller calls done.
func (b *Batch) limitMetadata() (done func()) {
	if len(b.entry.Metadata) == 0 {
		return func() {}
	}
	f, l := b.f, &b.f.local.metadataLimiter
	allowance, reserve := f.metadataAllowance()
	budget, jobs := allowance/2, sync.OnceValue(b.jobsByMetric)
	var pending int64
	var example string
	dropped := map[string]int{}
	b.entry.Metadata = slices.DeleteFunc(b.entry.Metadata, func(m entry.Metadata) bool {
		cost := families.Cost(m)
		if used := f.replicated.metadata.youngBytes.Load() + l.pending.Add(cost); used > budget/openDivisor {
			source, hasSeries := f.metadataSource(m.Family, jobs())
			if !hasSeries || used > budget &&
				!l.reserve(f.replicated.metadata.generation.Load(), reserve, source, maphash.Comparable(f.local.sums.Seed, m), cost) {
				reason := droppedMemory
				if !hasSeries {
					reason = droppedNoSeries
				}
				l.pending.Add(-cost)
				dropped[reason]++
				example = m.Family
				return true
			}
		}
		pending += cost
		return false
	})
	for reason, n := range dropped {
		f.metrics.metadataDropped.WithLabelValues(reason).Add(float64(n))
	}
	if len(dropped) > 0 {
		l.warning.Do(func() {
			f.logger.Warn("Dropped metric metadata because it exceeds its share of memory; samples are not affected. "+
				"Look for a source that generates metric names, or give the nodes more memory",
				"example", example, "without_series", dropped[droppedNoSeries], "with_series", dropped[droppedMemory],
				"used_bytes", f.replicated.metadata.bytes.Load(), "allowance_bytes", allowance)
		})
	}
	return func() { l.pending.Add(-pending) }
}

// metadataAllowance returns the allowance and the reserve for metadata. Every node holds all
// metadata, so they are also bounded by the series limit, which reflects the smallest node.
func (f *FSM) metadataAllowance() (allowance, reserve int64) {
	p := f.Memory()
	allowance, reserve = p.Allowance(memory.Metadata), memory.MetadataReserve(p.Limit())
	if seriesBytes := f.SeriesLimit().Bytes; seriesBytes > 0 {
		maxAllowance, maxReserve := memory.MetadataBesideSeries(seriesBytes)
		return min(allowance, maxAllowance), min(reserve, maxReserve)
	}
	return allowance, reserve
}

// jobsByMetric returns the job of each metric name in the batch.
func (b *Batch) jobsByMetric() map[string]string {
	jobs := map[string]string{}
	add := func(ls labels.Labels) { jobs[ls.Get(model.MetricNameLabel)] = ls.Get(model.JobLabel) }
	for _, s := range b.known {
		add(s.Labels)
	}
	for _, s := range b.entry.Series {
		add(s.Labels)
	}
	return jobs
}

// metadataSource reports whether a family has series, and names its source. That is its job if the
// batch has one for it. Remote write 1.0 sends metadata without series, so the fallback is the
// first word of the name, which identifies the application by convention.
func (f *FSM) metadataSource(family string, jobs map[string]string) (source string, hasSeries bool) {
	names := metricNames(family)
	for _, name := range names {
		job, ok := jobs[name]
		if job != "" {
			return job, true
		}
		hasSeries = hasSeries || ok
	}
	if i := strings.IndexAny(family, "_.:"); i >= 0 {
		family = family[:i+1]
	}
	return family, hasSeries || f.local.cardinality.HasMetric(names...)
}

// metricNames returns the names that the series of a family can have.
func metricNames(family string) []string {
	names := append(make([]string, 0, 1+len(familySuffixes)), family)
	for _, f := range familySuffixes {
		names = append(names, family+f.suffix)
	}
	return names
}

// HasSeries reports whether a metric family has series in the series table. The result lags by a
// few seconds.
func (f *FSM) HasSeries(family string) bool {
	return f.local.cardinality.HasMetric(metricNames(family)...)
}
