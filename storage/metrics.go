// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/tsdb"
)

// metrics holds the metrics that the store updates. The others are computed at scrape time.
type metrics struct {
	freezes, flushes, compactions, cleanedBlocks, purgedBlocks, deletes prometheus.Counter
	flushFailures, compactionFailures                                   prometheus.Counter
	resolveFailures, scrubFailures                                      prometheus.Counter
	flushSeconds, compactionSeconds                                     prometheus.Histogram
	stallSeconds, scrubs                                                prometheus.Counter
	scrubSeconds, corrupt                                               prometheus.Gauge
	compactor                                                           *tsdb.CompactorMetrics
}

// MemtableChunks returns the number of chunks in all memtables.
func (s *storeState) MemtableChunks() int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.memtableChunksLocked()
}

func (s *storeState) memtableChunksLocked() (n int) {
	for _, m := range s.memtablesLocked() {
		_, chunks := m.Counts()
		n += chunks
	}
	return n
}

// newMetrics registers the metrics of a store. The gauges read the store at scrape time, so they
// cannot drift from its state.
func newMetrics(reg prometheus.Registerer, s *storeState) *metrics {
	f := promauto.With(reg)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: "deucalion_storage_" + name, Help: help})
	}
	seconds := func(name, help string) prometheus.Histogram {
		return f.NewHistogram(prometheus.HistogramOpts{
			Name: "deucalion_storage_" + name, Help: help, Buckets: prometheus.ExponentialBuckets(0.0005, 4, 12),
		})
	}
	gauge := func(name, help string, v func(*storeState) float64) {
		f.NewGaugeFunc(prometheus.GaugeOpts{Name: "deucalion_storage_" + name, Help: help}, func() float64 {
			s.mu.RLock()
			defer s.mu.RUnlock()
			return v(s)
		})
	}
	gauge("active_series", "Number of series in the active memtable.", func(s *storeState) float64 {
		if s.active == nil {
			return 0
		}
		n, _ := s.active.Counts()
		return float64(n)
	})
	gauge("chunks", "Number of chunks in all memtables.", func(s *storeState) float64 {
		return float64(s.memtableChunksLocked())
	})
	gauge("frozen_memtables", "Number of frozen memtables waiting to be flushed.", func(s *storeState) float64 {
		return float64(len(s.frozen))
	})
	gauge("frozen_memtables_limit", "Number of frozen memtables at which writes stall.", func(*storeState) float64 {
		return maxFrozen
	})
	gauge("memtable_freeze_bytes", "Size at which the active memtable is frozen, without the fixed cost of its series.",
		func(s *storeState) float64 { return float64(s.pressure.freezeBytes.Load()) })
	gauge("pinned_memtable_bytes", "Memory of flushed memtables that queries or snapshots still use.", func(s *storeState) float64 {
		return float64(s.pinnedBytesLocked())
	})
	gauge("blocks", "Number of blocks on disk.", func(s *storeState) float64 {
		return float64(len(s.blocks))
	})
	gauge("blocks_bytes", "Total size of all blocks on disk in bytes.", func(s *storeState) float64 {
		return float64(s.blocksSizeLocked())
	})
	blocks := func(name, help string, counts func(*block) bool) {
		gauge(name, help, func(s *storeState) (n float64) {
			for _, b := range s.blocks {
				if counts(b) {
					n++
				}
			}
			return n
		})
	}
	blocks("blocks_with_tombstones", "Number of blocks that contain deleted samples.", func(b *block) bool {
		return b.numTombstones() > 0
	})
	blocks("unsettled_blocks", "Number of blocks with deletes or import duplicates not yet resolved into tombstones.",
		func(b *block) bool { return len(b.deletes) > 0 || b.dedup != nil })
	return &metrics{
		freezes:            counter("freezes_total", "Memtables frozen."),
		flushes:            counter("flushes_total", "Memtables flushed to blocks."),
		compactions:        counter("merges_total", "Block compactions."),
		purgedBlocks:       counter("purged_blocks_total", "Blocks rewritten to remove samples that the retention policy has expired."),
		cleanedBlocks:      counter("cleaned_blocks_total", "Blocks rewritten by tombstone cleanup."),
		deletes:            counter("deletes_total", "Deletes applied."),
		flushFailures:      counter("flush_failures_total", "Failed memtable flushes."),
		compactionFailures: counter("merge_failures_total", "Failed block compactions."),
		resolveFailures: counter("settle_failures_total",
			"Failures to resolve deletes or import duplicates into tombstones."),
		scrubFailures:     counter("scrub_failures_total", "Scrubs that could not read all block files, or record their position."),
		flushSeconds:      seconds("flush_seconds", "Duration of memtable flushes in seconds."),
		compactionSeconds: seconds("merge_seconds", "Duration of block compactions in seconds."),
		stallSeconds: counter("freeze_stall_seconds_total",
			"Total time in seconds that writes stalled waiting for memtables to be flushed or deletes to be resolved."),
		scrubs: counter("scrubs_total", "Scrubs. A scrub verifies the checksums of all blocks, or of one block after a failed read."),
		scrubSeconds: f.NewGauge(prometheus.GaugeOpts{
			Name: "deucalion_storage_scrub_seconds",
			Help: "Duration of the last scrub in seconds.",
		}),
		corrupt: f.NewGauge(prometheus.GaugeOpts{
			Name: "deucalion_storage_damaged",
			Help: "1 if a block on disk is corrupt, 0 otherwise.",
		}),
		compactor: tsdb.NewCompactorMetrics(reg),
	}
}
