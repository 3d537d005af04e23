// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"log/slog"
	"weak"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/logging"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// scrapeMemory applies the node's memory policy to Prometheus's scrape loops. It meters each loop
// from its first scrape on: the running scrape counts as memory.Scrapes (metered_loop.go,
// budget.go), and the scrape cache as memory.ScrapeCache (metered_cache.go). Safe for concurrent use.
type scrapeMemory struct {
	budget  *scrapeBudget
	buffers bufferPool
	caches  cacheTotals
	cpus    *cpu.Scheduler // Scrapes take turns to parse.

	logger     *slog.Logger
	logLimiter logging.Limiter
	failures   prometheus.Counter
}

func newScrapeMemory(o Options) *scrapeMemory {
	m := &scrapeMemory{
		budget:  newScrapeBudget(o.Memory),
		buffers: bufferPool{policy: o.Memory, idle: map[int64][]weak.Pointer[buffer]{}},
		caches:  cacheTotals{policy: o.Memory, stored: o.StoredLabels},
		cpus:    cpu.NewScheduler(cpu.Count),
		logger:  o.Logger,
		failures: promauto.With(o.Registerer).NewCounter(prometheus.CounterOpts{
			Name: "deucalion_scrape_given_up_total",
			Help: "Scrapes that failed because this node did not have enough memory for them.",
		}),
	}
	o.Memory.Track(memory.ScrapeCache, m.caches.needed.Load)
	o.Memory.Track(memory.ScrapeCache, m.caches.dropped.Load)
	return m
}

// meter starts to meter a loop. It returns nil if that is not possible.
func (m *scrapeMemory) meter(l *prompatch.ScrapeLoop) *meteredLoop {
	loop := &meteredLoop{memory: m, scrapeLoop: l, cache: &meteredCache{ScrapeCache: l.Cache, totals: &m.caches}}
	var err error
	if loop.bodySizeLimit, err = l.Intercept(loop); err != nil {
		if m.logLimiter.Allow("unmetered") {
			m.logger.Warn("Cannot limit the memory of a scrape", "target", l.Target.URL().Redacted(), "err", err)
		}
		return nil
	}
	m.caches.caches.Add(1)
	loop.cache.share()
	loop.cache.report() // A reload may have passed on the cache of another loop.
	return loop
}

// forget stops metering a loop, which may be nil.
func (m *scrapeMemory) forget(l *meteredLoop) {
	if l != nil {
		l.cache.setTotals(0, 0)
		m.caches.caches.Add(-1)
	}
}
