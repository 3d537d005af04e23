// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"errors"
	"net/http"
	"reflect"
	"sync"
	"sync/atomic"
	"time"
	_ "unsafe" // For go:linkname.

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/util/pool"
)

//go:linkname targetHash github.com/prometheus/prometheus/scrape.(*Target).hash
func targetHash(t *scrape.Target) uint64

// ScrapeInterceptor takes part in the scrapes of one loop, on the scrape's goroutine.
type ScrapeInterceptor interface {
	// RoundTrip sends a request of the loop through next.
	RoundTrip(next http.RoundTripper, req *http.Request) (*http.Response, error)
	// Buffer returns the empty buffer into which the loop copies the response body. The loop grows
	// it unless bytes.MinRead bytes remain free, and does not use it after the scrape.
	Buffer() []byte
	// Relabeled is called for each series that is not in the scrape cache, before the loop adds it.
	// result is empty if metric relabeling has dropped the series.
	Relabeled(exposed, result labels.Labels)
}

// Intercept installs i in the loop, which keeps it reachable. It returns the loop's scrape cache and
// body_size_limit. Call it once, from the appendable's AppenderV2 method at the start of a scrape.
//
// Why: the loop decompresses a response into a buffer that it doubles as needed and then keeps in a
// pool, and it caches every series that relabeling drops. No option observes or bounds either, so a
// few targets could run every node out of memory.
//
// Relies on: the fields that are named in this file, the signature of Target.hash, and the layout
// of the scrape cache, which is checked.
//
// If that changes: Intercept returns an error and changes nothing. Only body_size_limit then bounds
// the memory of a scrape.
//
// Tests: TestScrapeCacheSize, and TestLargeResponses in monitor/scraper.
//
// Upstream fix: fields of scrape.Options for a round tripper and a buffer pool, and a size limit
// for the scrape cache.
func (l ScrapeLoop) Intercept(i ScrapeInterceptor) (_ *ScrapeCache, bodySizeLimit int64, err error) {
	defer recoverMismatch(&err)
	cache := newScrapeCache(exposeField(l.loop, "cache"))
	scraper := exposeField(l.loop, "scraper").Elem().Elem()
	bodySizeLimit = exposeField(scraper, "bodySizeLimit").Int()
	client := exposeField(scraper, "client").Addr().Interface().(**http.Client)
	buffers := exposeField(l.loop, "buffers").Addr().Interface().(**pool.Pool)
	mutator := exposeField(l.loop, "sampleMutator")
	relabel := mutator.Convert(reflect.TypeFor[func(labels.Labels) labels.Labels]()).Interface().(func(labels.Labels) labels.Labels)

	own := **client // The original is shared by all targets of the job.
	own.Transport = interceptedTransport{i, own.Transport}
	*client = &own
	// A pool whose smallest size exceeds its largest has no buckets, so it never keeps a buffer.
	*buffers = pool.New(2, 1, 2, func(int) any { return i.Buffer() })
	mutator.Set(reflect.ValueOf(func(exposed labels.Labels) labels.Labels {
		result := relabel(exposed)
		i.Relabeled(exposed, result)
		return result
	}))
	return cache, bodySizeLimit, nil
}

type interceptedTransport struct {
	interceptor ScrapeInterceptor
	next        http.RoundTripper
}

func (t interceptedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	return t.interceptor.RoundTrip(t.next, req)
}

// Owns reports whether ctx is the context that the loop passes to its appendable.
func (l ScrapeLoop) Owns(ctx context.Context) bool { return l.appenderCtx == ctx }

// Finished reports whether the loop has completed its last scrape. It may still write stale markers.
func (l ScrapeLoop) Finished() bool {
	select {
	case <-l.stopped:
		return true
	default:
		return false
	}
}

// managerLockTimeout limits how long LoopFinder.Find waits for the scrape manager's lock.
const managerLockTimeout = time.Second

// LoopFinder finds the loop of a running scrape. That scrape cannot call ScrapeLoops, because the
// manager holds its lock while it waits for scrapes. Safe for concurrent use.
type LoopFinder struct {
	Manager *scrape.Manager

	pools atomic.Pointer[[]scrapePool] // The manager's pools when its lock was last available.
}

// scrapePool refers to the fields of a scrape.scrapePool.
type scrapePool struct {
	mu      sync.Locker // Protects the fields below.
	targets *map[uint64]*scrape.Target
	loops   reflect.Value
}

// Find returns the current loop of t. It returns ErrLoopStopped if t has been removed.
func (f *LoopFinder) Find(t *scrape.Target) (_ ScrapeLoop, err error) {
	defer recoverMismatch(&err)
	hash := targetHash(t)
	for deadline, current := time.Now().Add(managerLockTimeout), false; ; {
		if l, ok := f.search(t, hash); ok {
			return l, nil
		}
		if current {
			return ScrapeLoop{}, ErrLoopStopped
		}
		if time.Now().After(deadline) {
			return ScrapeLoop{}, errors.New("the scrape manager is busy")
		}
		if current = f.tryRefresh(); !current {
			time.Sleep(time.Millisecond)
		}
	}
}

// Refresh records the manager's pools. Call it before the manager applies a configuration, so that
// Find does not need the manager's lock until that is done.
func (f *LoopFinder) Refresh() (err error) {
	defer recoverMismatch(&err)
	defer lockField(reflect.ValueOf(f.Manager).Elem(), "mtxScrape")()
	f.recordPools()
	return nil
}

func (f *LoopFinder) tryRefresh() bool {
	mu := exposeField(reflect.ValueOf(f.Manager).Elem(), "mtxScrape").Addr().Interface().(*sync.Mutex)
	if !mu.TryLock() {
		return false
	}
	defer mu.Unlock()
	f.recordPools()
	return true
}

func (f *LoopFinder) recordPools() {
	var pools []scrapePool
	for _, p := range exposeField(reflect.ValueOf(f.Manager).Elem(), "scrapePools").Seq2() {
		pools = append(pools, scrapePool{
			mu:      exposeField(p.Elem(), "targetMtx").Addr().Interface().(sync.Locker),
			targets: exposeField(p.Elem(), "activeTargets").Addr().Interface().(*map[uint64]*scrape.Target),
			loops:   exposeField(p.Elem(), "loops"),
		})
	}
	f.pools.Store(&pools)
}

func (f *LoopFinder) search(t *scrape.Target, hash uint64) (ScrapeLoop, bool) {
	if pools := f.pools.Load(); pools != nil {
		for _, p := range *pools {
			if l, ok := p.loopOf(t, hash); ok {
				return l, true
			}
		}
	}
	return ScrapeLoop{}, false
}

func (p scrapePool) loopOf(t *scrape.Target, hash uint64) (ScrapeLoop, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if (*p.targets)[hash] != t {
		return ScrapeLoop{}, false
	}
	return newScrapeLoop(t, p.loops.MapIndex(reflect.ValueOf(hash))), true
}
