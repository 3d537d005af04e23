// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"runtime"
	"sync"
	"weak"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/query/scheduler"
	"github.com/deucaliondb/deucalion/internal/util/liblog"
	"github.com/deucaliondb/deucalion/internal/util/memory"
)

// scrapeMemory applies the node's memory policy to Prometheus's scrape loops. It meters each loop
// from its first scrape on: the running scrape counts as memory.Scrapes (metered_loop.go,
// budget.go), and the scrape cache as memory.ScrapeCache (metered_cache.go). Safe for concurrent use.
type scrapeMemory struct {
	budget  *scrapeBudget
	buffers bufferPool
	caches  cacheTotals
	cpus    *scheduler.Scheduler // Scrapes take turns to parse.

	finder prompatch.LoopFinder
	// Maps a weak.Pointer[scrape.Target] to the loopHandle of the target's latest loop. The scrape
	// manager does not report when it is finished with a target, so the garbage collector has to.
	loops sync.Map

	logger     *slog.Logger
	logLimiter liblog.Limiter
	failures   prometheus.Counter
}

// loopHandle refers to a loop without keeping it alive.
type loopHandle struct {
	loop  weak.Pointer[meteredLoop]
	cache *meteredCache // Belongs to the target, because a reload may pass it on to the next loop.
}

func newScrapeMemory(o Options) *scrapeMemory {
	m := &scrapeMemory{
		budget:  newScrapeBudget(o.Memory),
		buffers: bufferPool{policy: o.Memory, idle: map[int64][]weak.Pointer[buffer]{}},
		caches:  cacheTotals{policy: o.Memory, stored: o.StoredLabels},
		cpus:    scheduler.New(scheduler.CPUs),
		logger:  o.Logger,
		failures: promauto.With(o.Registerer).NewCounter(prometheus.CounterOpts{
			Name: "deucalion_scrape_given_up_total",
			Help: "Scrapes that failed because this node did not have enough memory for them.",
		}),
	}
	if o.StoredLabels == nil {
		m.caches.stored = func(ls labels.Labels) (labels.Labels, bool) { return ls, false }
	}
	o.Memory.Track(memory.ScrapeCache, m.caches.needed.Load)
	o.Memory.Track(memory.ScrapeCache, m.caches.dropped.Load)
	return m
}

// loopOf returns the loop that has requested an appender for t with ctx. It returns nil if the loop
// has been replaced or removed before its first scrape, or cannot be metered.
func (m *scrapeMemory) loopOf(ctx context.Context, t *scrape.Target) *meteredLoop {
	if loop := m.handleOf(t).loop.Value(); loop != nil && loop.scrapeLoop.Owns(ctx) {
		return loop
	}
	loop, err := m.meter(ctx, t)
	if err != nil && !errors.Is(err, prompatch.ErrLoopStopped) && m.logLimiter.Allow("unmetered") {
		m.logger.Warn("Cannot limit the memory of a scrape", "target", t.URL().Redacted(), "err", err)
	}
	return loop
}

// handleOf returns the zero value if no loop of t has been metered.
func (m *scrapeMemory) handleOf(t *scrape.Target) loopHandle {
	value, _ := m.loops.Load(weak.Make(t))
	handle, _ := value.(loopHandle)
	return handle
}

// meter starts to meter a loop that has not scraped yet.
func (m *scrapeMemory) meter(ctx context.Context, t *scrape.Target) (*meteredLoop, error) {
	found, err := m.finder.Find(t)
	if err != nil || !found.Owns(ctx) {
		return nil, cmp.Or(err, prompatch.ErrLoopStopped)
	}
	loop := &meteredLoop{memory: m, scrapeLoop: found, cache: m.handleOf(t).cache}
	cache, bodySizeLimit, err := found.Intercept(loop)
	if err != nil {
		return nil, err
	}
	if loop.cache == nil {
		loop.cache = &meteredCache{totals: &m.caches}
		m.caches.caches.Add(1)
		runtime.AddCleanup(t, m.forget, weak.Make(t))
	}
	loop.cache.ScrapeCache, loop.bodySizeLimit = cache, bodySizeLimit
	loop.cache.share()
	m.loops.Store(weak.Make(t), loopHandle{weak.Make(loop), loop.cache})
	return loop, nil
}

// forget removes a target that has been garbage collected.
func (m *scrapeMemory) forget(target weak.Pointer[scrape.Target]) {
	handle, _ := m.loops.LoadAndDelete(target)
	handle.(loopHandle).cache.setTotals(0, 0)
	m.caches.caches.Add(-1)
}
