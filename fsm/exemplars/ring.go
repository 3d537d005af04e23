// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package exemplars stores the exemplars of the replicated state in a ring buffer. The state
// machine adds them in log order, so all nodes hold the same exemplars.
package exemplars

import (
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

// maxRing caps the size of the ring regardless of the settings. It is part of the rules for
// applying a log entry, so it must never change.
const maxRing = 10_000_000

// BatchSize is the most exemplars that one call of Ring.AddAll takes. Their index entries fit into
// the first-level cache.
const BatchSize = 64

// Ring holds the newest exemplars, with deterministic admission rules. The methods that modify it
// must be called from the apply goroutine. All others are safe for concurrent use.
type Ring struct {
	appended, outOfOrder prometheus.Counter
	bytes                atomic.Int64

	mu       sync.RWMutex // Protects the fields below. The apply goroutine reads them without it.
	size     int          // Capacity.
	contents contents
}

// NewRing returns a Ring with a capacity of zero.
func NewRing(reg prometheus.Registerer) *Ring {
	e := &Ring{contents: newContents()}
	e.register(reg)
	return e
}

// register registers the metrics of Prometheus's exemplar storage.
func (e *Ring) register(reg prometheus.Registerer) {
	const prefix = "prometheus_tsdb_exemplar_"
	p := promauto.With(reg)
	gauge := func(name, help string, value func() float64) {
		p.NewGaugeFunc(prometheus.GaugeOpts{Name: prefix + name, Help: help}, func() float64 {
			e.mu.RLock()
			defer e.mu.RUnlock()
			return value()
		})
	}
	e.appended = p.NewCounter(prometheus.CounterOpts{Name: prefix + "exemplars_appended_total", Help: "Total number of appended exemplars."})
	e.outOfOrder = p.NewCounter(prometheus.CounterOpts{
		Name: prefix + "out_of_order_exemplars_total", Help: "Total number of out of order exemplar ingestion failed attempts.",
	})
	gauge("exemplars_in_storage", "Number of exemplars currently in circular storage.",
		func() float64 { return float64(e.contents.len) })
	gauge("series_with_exemplars_in_storage", "Number of series with exemplars currently in circular storage.",
		func() float64 { return float64(len(e.contents.series)) })
	gauge("max_exemplars", "Total number of exemplars the exemplar storage can store, resizeable.",
		func() float64 { return float64(e.size) })
	gauge("last_exemplars_timestamp_seconds", "The timestamp of the oldest exemplar stored in circular storage.", func() float64 {
		if e.contents.len == 0 {
			return 0
		}
		return float64(e.contents.at(0).ts) / 1000
	})
}

// update calls change with the lock held.
func (e *Ring) update(change func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	change()
	e.bytes.Store(e.contents.bytes())
}

// RingBuilder collects the exemplars of a snapshot for Ring.Restore.
type RingBuilder struct{ contents contents }

// NewRingBuilder returns an empty RingBuilder.
func NewRingBuilder() *RingBuilder { return &RingBuilder{newContents()} }

// Add appends an exemplar. Exemplars must be added in the order of View.All.
func (b *RingBuilder) Add(x snapshot.Exemplar) {
	h := hashOf(x.Series)
	b.contents.push(x.Series, h, x.Exemplar, exemplarHash(h, x.Exemplar))
}

// Restore replaces the ring with one of the given size that contains the exemplars of b, and takes
// ownership of b. Queries see either the old or the new ring.
func (e *Ring) Restore(size int64, b *RingBuilder) {
	e.update(func() {
		e.size, e.contents = int(min(size, maxRing)), b.contents
		e.contents.shrink(e.size)
	})
}

// Reset is like Restore for a list of exemplars.
func (e *Ring) Reset(size int64, xs []snapshot.Exemplar) {
	b := NewRingBuilder()
	for _, x := range xs {
		b.Add(x)
	}
	e.Restore(size, b)
}

// Resize changes the capacity, keeping the newest exemplars.
func (e *Ring) Resize(size int64) {
	e.update(func() {
		e.size = int(min(size, maxRing))
		e.contents.shrink(e.size)
	})
}

// Hashed is an exemplar with its keys in the indexes of a Ring.
type Hashed struct {
	series           labels.Labels
	x                exemplar.Exemplar
	seriesHash, hash uint64
}

// Hash prepares the exemplar x of the series ls for Ring.AddAll.
func Hash(ls labels.Labels, x exemplar.Exemplar) Hashed {
	seriesHash := hashOf(ls)
	return Hashed{ls, x, seriesHash, exemplarHash(seriesHash, x)}
}

// prefetch loads the index entries that adding up to BatchSize exemplars will touch into the CPU
// cache. The loads of one loop do not depend on each other, so the CPU can overlap their cache misses.
func (e *Ring) prefetch(xs []Hashed) {
	hashes := make([]uint64, 0, 2*BatchSize)
	for i := range xs {
		hashes = append(hashes, xs[i].hash)
	}
	for i := range min(e.contents.len+len(xs)-e.size, e.contents.len) {
		evicted := e.contents.at(i)
		hashes = append(hashes, exemplarHash(evicted.series.hash, evicted.exemplar()))
	}
	sum := int64(e.contents.hashes.prefetch(hashes))
	var series [BatchSize]*exemplarSeries
	for i := range xs {
		series[i] = e.contents.series[xs[i].seriesHash]
	}
	for _, s := range series {
		if s != nil {
			sum += s.newest.ts
		}
	}
	runtime.KeepAlive(sum)
}

// AddAll stores up to BatchSize exemplars in order, and returns the number of rejected ones.
func (e *Ring) AddAll(xs []Hashed, window time.Duration) (rejected int) {
	e.prefetch(xs)
	added := 0
	e.update(func() {
		for i := range xs {
			switch h := &xs[i]; {
			case h.series.IsEmpty():
				rejected++
			case e.contents.hashes.has(h.hash): // A retry, which is stored already.
			case e.admits(h, window):
				e.contents.push(h.series, h.seriesHash, h.x, h.hash)
				e.contents.trim(e.size)
				added++
			default:
				rejected++
			}
		}
	})
	e.appended.Add(float64(added))
	return rejected
}

// admits returns false if an exemplar is too far behind the newest one of its series for the
// out-of-order window, if its labels are invalid or too long, or if the ring has no capacity.
func (e *Ring) admits(h *Hashed, window time.Duration) bool {
	if e.size == 0 || !HasValidLabels(h.x) {
		return false
	}
	s := e.contents.series[h.seriesHash]
	if s != nil && !mayFollow(s.newest, h.x, window.Milliseconds()) {
		e.outOfOrder.Inc()
		return false
	}
	return true
}

// Delete removes the exemplars in the closed range [mint, maxt] from the series that match.
func (e *Ring) Delete(mint, maxt int64, matches func(labels.Labels) bool) {
	old := e.contents.View
	matching := map[*exemplarSeries]bool{} // Matching costs more than a lookup.
	isDeleted := func(x *slot) bool {
		if x.ts < mint || x.ts > maxt {
			return false
		}
		match, known := matching[x.series]
		if !known {
			match = matches(x.series.labels)
			matching[x.series] = match
		}
		return match
	}
	first := 0
	for first < old.len && !isDeleted(old.at(first)) {
		first++
	}
	if first == old.len {
		return
	}
	kept := newContents() // Views share the pages, so they cannot be changed in place.
	for i := range old.len {
		x := old.at(i)
		if !isDeleted(x) {
			kept.push(x.series.labels, x.series.hash, x.exemplar(), exemplarHash(x.series.hash, x.exemplar()))
		}
	}
	e.update(func() { e.contents = kept })
}

// IsNewest reports whether x is already the newest exemplar of its series. Proposers use it to skip
// duplicates. They leave all other rejections to the state machine, so that the client is informed.
//
// If a target exposes no timestamp, x has the time of the scrape. As in Prometheus, that time does
// not make it a new exemplar.
func (e *Ring) IsNewest(ls labels.Labels, x exemplar.Exemplar) bool {
	h := hashOf(ls)
	e.mu.RLock()
	defer e.mu.RUnlock()
	s := e.contents.series[h]
	// Equals compares the labels first, which costs a cache miss.
	if s == nil || x.Value != s.newest.value || x.HasTs && x.Ts != s.newest.ts || !labels.Equal(s.newest.series.labels, ls) {
		return false
	}
	newest := s.newest.exemplar()
	hasScrapeTime := !x.HasTs && x.Ts != 0
	newest.HasTs = !hasScrapeTime
	return newest.Equals(x)
}

// View returns the current exemplars without copying them.
func (e *Ring) View() View {
	e.mu.RLock()
	defer e.mu.RUnlock()
	return e.contents.view()
}

// Copy returns all exemplars in the order in which they were added, which Reset needs.
func (e *Ring) Copy() []snapshot.Exemplar { return slices.Collect(e.View().All()) }

// Bytes returns the memory that the ring holds.
func (e *Ring) Bytes() int64 { return e.bytes.Load() }

// RecountLabels adds the labels of the series that have left the series table to Bytes. Until then,
// the ring shares them with the table.
func (e *Ring) RecountLabels(inTable func(labels.Labels) bool) {
	var bytes int64
	for _, s := range e.contents.series {
		if !s.ownsLabels && !inTable(s.labels) {
			s.ownsLabels = true
			bytes += allocatedSize(s.labels)
		}
	}
	e.update(func() { e.contents.labelBytes += bytes })
}

const (
	// A ring with fewer than minMeasured exemplars is assumed to need typicalBytes for each, which
	// is the size of an exemplar with a trace ID.
	minMeasured  = 2 * pageSlots
	typicalBytes = 110
)

// BytesPerExemplar returns the average memory of an exemplar.
func (e *Ring) BytesPerExemplar() int64 {
	e.mu.RLock()
	defer e.mu.RUnlock()
	if e.contents.len < minMeasured {
		return typicalBytes
	}
	return e.contents.bytes() / int64(e.contents.len)
}
