// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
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
// from its first scrape on: the running scrape counts as memory.Scrapes (metered_scrape.go,
// budget.go), and the scrape cache as memory.ScrapeCache (metered_cache.go). Safe for concurrent use.
type scrapeMemory struct {
	budget  *scrapeBudget
	buffers bufferPool
	caches  cacheTotals
	cpus    *scheduler.Scheduler // See meteredScrape.yield.

	finder prompatch.LoopFinder
	// Maps a weak.Pointer[scrape.Target] to the loopHandle of the target's latest loop. The scrape
	// manager does not report when it is finished with a loop, so the garbage collector has to.
	loops sync.Map

	logger     *slog.Logger
	logLimiter liblog.Limiter
	failures   prometheus.Counter
}

// loopHandle refers to a loop without keeping it alive.
type loopHandle struct {
	loop    weak.Pointer[meteredLoop]
	account *cacheAccount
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
			Help: "Total number of scrapes that failed because this node did not have enough memory for them.",
		}),
	}
	if o.StoredLabels == nil {
		m.caches.stored = func(ls labels.Labels) (labels.Labels, bool) { return ls, false }
	}
	o.Memory.Track(memory.ScrapeCache, m.caches.bytes.Load)
	return m
}

func (m *scrapeMemory) reportFailure(t *scrape.Target, err error) {
	m.failures.Inc()
	if m.logLimiter.Allow("failure") {
		m.logger.Warn("Scrape failed for lack of memory", "target", t.URL().Redacted(), "err", err)
	}
}

// loopOf returns the loop that has requested an appender for t with ctx. It returns nil if the loop
// has been replaced or removed before its first scrape, or cannot be metered.
func (m *scrapeMemory) loopOf(ctx context.Context, t *scrape.Target) *meteredLoop {
	if loop := m.latestLoop(t); loop != nil && loop.scrapeLoop.Owns(ctx) {
		return loop
	}
	found, err := m.finder.Find(t)
	if err != nil || !found.Owns(ctx) {
		m.reportUnmetered(t, err)
		return nil
	}
	return m.meter(found)
}

func (m *scrapeMemory) latestLoop(t *scrape.Target) *meteredLoop {
	if h, ok := m.loops.Load(weak.Make(t)); ok {
		return h.(loopHandle).loop.Value()
	}
	return nil
}

// meter starts to meter a loop that has not scraped yet. It returns nil if that fails.
func (m *scrapeMemory) meter(l prompatch.ScrapeLoop) *meteredLoop {
	loop := &meteredLoop{memory: m, scrapeLoop: l}
	var err error
	if loop.cache.cache, loop.bodySizeLimit, err = l.Intercept(loop); err != nil {
		m.reportUnmetered(l.Target, err)
		return nil
	}
	loop.cache.account = m.caches.open()
	runtime.AddCleanup(loop, (*cacheAccount).close, loop.cache.account)
	key := weak.Make(l.Target)
	if previous, ok := m.loops.Swap(key, loopHandle{weak.Make(loop), loop.cache.account}); ok {
		previous.(loopHandle).account.close() // A reload may have passed its cache on to this loop.
	} else {
		runtime.AddCleanup(l.Target, m.loops.Delete, any(key))
	}
	loop.cache.measure()
	loop.cache.updateAccount()
	return loop
}

func (m *scrapeMemory) reportUnmetered(t *scrape.Target, err error) {
	if err != nil && !errors.Is(err, prompatch.ErrLoopStopped) && m.logLimiter.Allow("unmetered") {
		m.logger.Warn("Cannot limit the memory of a scrape", "target", t.URL().Redacted(), "err", err)
	}
}

// meteredLoop implements prompatch.ScrapeInterceptor. Only the loop's scrapes use it, one at a time.
type meteredLoop struct {
	memory        *scrapeMemory
	scrapeLoop    prompatch.ScrapeLoop
	bodySizeLimit int64
	cache         meteredCache

	running *meteredScrape // Nil between scrapes.
	// The sizes of the last scrape, which predict those of the next.
	lastBodyBytes, lastParseBytes int64
}

func (l *meteredLoop) startScrape() {
	l.running = &meteredScrape{loop: l, reservation: reservation{budget: l.memory.budget}}
	l.cache.startScrape()
}

func (l *meteredLoop) finishScrape() {
	if l.running != nil {
		l.running.finish()
		l.running = nil
	}
}

// response returns the body of the running scrape, if it has been read.
func (l *meteredLoop) response() []byte {
	if l == nil || l.running == nil || l.running.body == nil {
		return nil
	}
	return l.running.body.bytes
}

// RoundTrip implements prompatch.ScrapeInterceptor.
func (l *meteredLoop) RoundTrip(next http.RoundTripper, req *http.Request) (*http.Response, error) {
	if l.running == nil { // The scrape hook is being reinstalled.
		return next.RoundTrip(req)
	}
	return l.running.roundTrip(next, req)
}

// Buffer implements prompatch.ScrapeInterceptor.
func (l *meteredLoop) Buffer() []byte { return l.response()[:0] }

// Relabeled implements prompatch.ScrapeInterceptor.
func (l *meteredLoop) Relabeled(exposed, result labels.Labels) {
	if l.running != nil {
		l.running.yield()
		l.cache.add(exposed, result)
		l.running.nextCheck -= int64(exposed.ByteSize()) // The cache key can be much larger than the result.
	}
}
