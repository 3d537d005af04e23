// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"log/slog"
	"weak"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/logging"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/monitor/scrape/ingest"
)

// scrapeMemory applies the node's memory policy to scrapes. A running scrape counts as memory.Scrapes
// (meter.go, budget.go), and a scrape cache as memory.ScrapeCache (metered_cache.go). Safe for
// concurrent use.
type scrapeMemory struct {
	budget  *scrapeBudget
	buffers bufferPool
	caches  *ingest.Caches
	totals  cacheTotals
	cpus    *cpu.Scheduler // Scrapes take turns to parse.
	// storedLabels returns the storage's copy of a label set.
	storedLabels func(labels.Labels) (labels.Labels, bool)

	logger     *slog.Logger
	logLimiter logging.Limiter
	failures   prometheus.Counter
}

func newScrapeMemory(o Options) *scrapeMemory {
	m := &scrapeMemory{
		budget:       newScrapeBudget(o.Memory),
		buffers:      bufferPool{policy: o.Memory, idle: map[int64][]weak.Pointer[buffer]{}},
		caches:       ingest.NewCaches(o.StoredLabels, o.Registerer),
		totals:       cacheTotals{policy: o.Memory},
		storedLabels: o.StoredLabels,
		cpus:         cpu.NewScheduler(cpu.Count),
		logger:       o.Logger,
		failures: promauto.With(o.Registerer).NewCounter(prometheus.CounterOpts{
			Name: "deucalion_scrape_given_up_total",
			Help: "Scrapes that failed because this node did not have enough memory for them.",
		}),
	}
	o.Memory.Track(memory.ScrapeCache, m.totals.needed.Load)
	o.Memory.Track(memory.ScrapeCache, m.totals.dropped.Load)
	return m
}

func (m *scrapeMemory) newCache() *meteredCache {
	return &meteredCache{Cache: m.caches.New(), totals: &m.totals}
}
