// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"runtime"
	"slices"
	"sync"
	"time"
	"unsafe"

	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/scrape"
)

//go:linkname reloadTargets github.com/prometheus/prometheus/scrape.(*Manager).reload
func reloadTargets(m *scrape.Manager)

//go:linkname scrapeAndReport github.com/prometheus/prometheus/scrape.(*scrapeLoop).scrapeAndReport
func scrapeAndReport(loop unsafe.Pointer, last, appendTime time.Time, errc chan<- error) time.Time

//go:linkname endOfRunStaleness github.com/prometheus/prometheus/scrape.(*scrapeLoop).endOfRunStaleness
func endOfRunStaleness(loop unsafe.Pointer, last time.Time, ticker *time.Ticker, interval time.Duration)

// NeverScrape is the value of scrape.Options.InitialScrapeOffset that SyncScrapeLoops needs.
const NeverScrape = 100 * 365 * 24 * time.Hour

// IdleLoop identifies a loop of a scrape manager. Values are comparable.
type IdleLoop struct {
	Job    string
	Target *scrape.Target
	Hash   uint64 // Unique within the job.

	loop any // A *scrape.scrapeLoop.
}

// SyncScrapeLoops passes the targets of some jobs to m, and returns the loops of all jobs. m must
// have the offset NeverScrape, and must not be running. Its loops then only scrape when
// ScrapeLoop.Scrape is called, so no method of m waits for a scrape. Calls must not overlap with each
// other, or with m.ApplyConfig or m.Stop.
//
// Why: a loop has its own ticker, so it can neither leave an interval to another node nor run a
// late scrape for one that another node has missed. The manager also updates no job while any loop
// that it has stopped still waits for a response.
//
// Relies on: the fields that are named in this file, the signatures of the three functions above,
// and the formula in Target.offset.
//
// If that changes: a missing function fails the build, and a missing field is an error, with which
// nothing is scraped. Only the tests detect another signature or formula.
//
// Tests: TestScrapeLoops, TestScrapeLoopSignatures and TestJobsAreSyncedInTurns.
//
// Upstream fix: a field of scrape.Options for a scheduler.
func SyncScrapeLoops(m *scrape.Manager, sets map[string][]*targetgroup.Group) (loops []IdleLoop, err error) {
	defer recoverMismatch(&err)
	manager := reflect.ValueOf(m).Elem()
	// The manager relabels each job in a goroutine of its own, and a hundred of them starve Raft.
	batch := map[string][]*targetgroup.Group{}
	exposeField(manager, "targetSets").Set(reflect.ValueOf(batch))
	for jobs := range slices.Chunk(slices.Collect(maps.Keys(sets)), max(1, runtime.GOMAXPROCS(0)/2)) {
		for _, job := range jobs {
			batch[job] = sets[job]
		}
		reloadTargets(m)
		clear(batch)
	}
	defer lockField(manager, "mtxScrape")()
	for job, pool := range exposeField(manager, "scrapePools").Seq2() {
		loops = appendLoops(loops, job.String(), pool.Elem())
	}
	return loops, nil
}

func appendLoops(loops []IdleLoop, job string, pool reflect.Value) []IdleLoop {
	defer lockField(pool, "targetMtx")()
	targets := exposeField(pool, "activeTargets").Interface().(map[uint64]*scrape.Target)
	for hash, loop := range exposeField(pool, "loops").Seq2() {
		loops = append(loops, IdleLoop{job, targets[hash.Uint()], hash.Uint(), loop.Interface()})
	}
	return loops
}

// ScrapeLoop scrapes one target on request. The loops of a target can share their cache, so only one
// of them may scrape at a time.
type ScrapeLoop struct {
	IdleLoop
	Interval, Timeout time.Duration
	// Offset is the time from a multiple of Interval in Unix time until Prometheus would scrape.
	Offset time.Duration
	Cache  *ScrapeCache
	// Pool is canceled, together with the running request, when the job or the manager stops.
	Pool context.Context

	fields    reflect.Value
	timeout   *time.Duration
	client    **http.Client
	lastStart time.Time
	observer  ScrapeObserver // May be nil.
}

// Control takes over the loop, and adds a value to the context of its appenders. Call it once.
// It is a part of the patch that SyncScrapeLoops describes.
func (i IdleLoop) Control(key, value any) (_ *ScrapeLoop, err error) {
	defer recoverMismatch(&err)
	l := &ScrapeLoop{IdleLoop: i, fields: reflect.ValueOf(i.loop).Elem()}
	if l.fields.Type().Name() != "scrapeLoop" {
		panic("a scrape loop has the type " + l.fields.Type().String())
	}
	l.timeout = exposeField(l.fields, "timeout").Addr().Interface().(*time.Duration)
	l.Interval, l.Timeout = exposeField(l.fields, "interval").Interface().(time.Duration), *l.timeout
	l.Offset = time.Duration((i.Hash ^ exposeField(l.fields, "offsetSeed").Uint()) % uint64(l.Interval))
	l.client = exposeField(exposeField(l.fields, "scraper").Elem().Elem(), "client").Addr().Interface().(**http.Client)
	l.Cache = newScrapeCache(exposeField(l.fields, "cache"))
	l.Pool = exposeField(l.fields, "parentCtx").Interface().(context.Context)
	ctx := exposeField(l.fields, "appenderCtx").Addr().Interface().(*context.Context)
	*ctx = context.WithValue(*ctx, key, value)
	*ctx = context.WithValue(*ctx, scrapeLoopKey{}, l)
	exposeField(l.fields, "cancel").Interface().(func())() // Ends the loop's own goroutine.
	return l, nil
}

// WrapTransport replaces the HTTP transport of this loop. Call it between scrapes.
func (l *ScrapeLoop) WrapTransport(wrap func(http.RoundTripper) http.RoundTripper) {
	own := **l.client // The original is shared by all targets of the job.
	own.Transport = wrap(own.Transport)
	*l.client = &own
}

// Scrape scrapes the target and commits the samples, with at as their default timestamp.
func (l *ScrapeLoop) Scrape(at time.Time, timeout time.Duration) {
	*l.timeout = timeout
	l.lastStart = scrapeAndReport(l.fields.Addr().UnsafePointer(), l.lastStart, at, nil)
}

// End waits for just over an interval, and then marks the series of the last scrape as stale as of
// the call. It does nothing if a reload has passed the cache to another loop, or the job has stopped.
func (l *ScrapeLoop) End() {
	ticks := make(chan time.Time, 2)
	ticks <- time.Now()
	defer time.AfterFunc(l.Interval, func() { ticks <- time.Now() }).Stop()
	endOfRunStaleness(l.fields.Addr().UnsafePointer(), l.lastStart, &time.Ticker{C: ticks}, l.Interval)
}

// exposeField returns a settable value for an unexported field of the struct s. Unlike
// privateField, it works if the type of s or of the field is unexported. It panics if there is no
// such field.
func exposeField(s reflect.Value, name string) reflect.Value {
	field := s.FieldByName(name)
	if !field.IsValid() {
		panic(fmt.Sprintf("%v has no field %q", s.Type(), name))
	}
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}

// lockField locks the mutex in a field of the struct s.
func lockField(s reflect.Value, name string) (unlock func()) {
	mu := exposeField(s, name).Addr().Interface().(sync.Locker)
	mu.Lock()
	return mu.Unlock
}

// recoverMismatch turns the panic that a missing or changed field causes into an error. It must be
// deferred directly.
func recoverMismatch(err *error) {
	if reason := recover(); reason != nil {
		*err = fmt.Errorf("unsupported version of the Prometheus library: %v", reason)
	}
}
