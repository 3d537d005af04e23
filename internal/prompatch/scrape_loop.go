// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"
	"unsafe"

	"github.com/prometheus/prometheus/scrape"
)

//go:linkname scrapeAndReport github.com/prometheus/prometheus/scrape.(*scrapeLoop).scrapeAndReport
func scrapeAndReport(loop unsafe.Pointer, last, appendTime time.Time, errc chan<- error) time.Time

//go:linkname getScrapeOffset github.com/prometheus/prometheus/scrape.(*scrapeLoop).getScrapeOffset
func getScrapeOffset(loop unsafe.Pointer) time.Duration

// ScrapeLoop is the loop in which a scrape manager scrapes one target.
type ScrapeLoop struct {
	Target   *scrape.Target
	Interval time.Duration

	loop        reflect.Value // A scrape.scrapeLoop.
	appenderCtx context.Context
	stopped     <-chan struct{}
}

// ScrapeLoops returns the scrape loops of m, which can scrape their targets ahead of schedule. It
// waits while m applies a configuration. The manager needs the option PassMetadataInContext.
//
// Why: a node that takes over a target must make up for a missed scrape, but a new loop waits for
// the target's offset. The options that scrape at another time, ScrapeOnShutdown and
// InitialScrapeOffset, apply to all targets of a manager. A second manager would have its own
// scrape cache, so series that disappear after its scrape would get no stale markers.
//
// Relies on: the fields that are named in this file; the signatures of the methods scrapeAndReport
// and getScrapeOffset of scrapeLoop, which the compiler cannot check; and a scheduled scrape
// creating its appender before it uses the scrape cache or the HTTP request.
//
// If that changes: the program fails to link if a method is gone, and ScrapeLoops or Scrape returns
// an error if a field is gone. Only the tests detect a changed signature, which may crash.
//
// Tests: TestScrapeLoops, and TestMakeUpScrape in monitor/scraper.
//
// Upstream fix: a method of scrape.Manager that scrapes a target immediately.
func ScrapeLoops(m *scrape.Manager) (loops []ScrapeLoop, err error) {
	defer recoverMismatch(&err)
	manager := reflect.ValueOf(m).Elem()
	defer lockField(manager, "mtxScrape")()
	for _, pool := range exposeField(manager, "scrapePools").Seq2() {
		loops = appendLoops(loops, pool.Elem())
	}
	return loops, nil
}

func appendLoops(loops []ScrapeLoop, pool reflect.Value) []ScrapeLoop {
	defer lockField(pool, "targetMtx")()
	targets := exposeField(pool, "activeTargets").Interface().(map[uint64]*scrape.Target)
	for hash, pointer := range exposeField(pool, "loops").Seq2() {
		loops = append(loops, newScrapeLoop(targets[hash.Uint()], pointer))
	}
	return loops
}

// newScrapeLoop wraps an element of a scrape pool's map of loops.
func newScrapeLoop(t *scrape.Target, element reflect.Value) ScrapeLoop {
	loop := element.Elem().Elem()
	if loop.Type().Name() != "scrapeLoop" {
		panic("a scrape loop has the type " + loop.Type().String())
	}
	return ScrapeLoop{
		Target: t, Interval: exposeField(loop, "interval").Interface().(time.Duration), loop: loop,
		appenderCtx: exposeField(loop, "appenderCtx").Interface().(context.Context),
		stopped:     exposeField(loop, "stopped").Interface().(chan struct{}),
	}
}

// NextScrape returns the next time at which the target is scheduled to be scraped.
func (l ScrapeLoop) NextScrape() time.Time {
	return time.Now().Add(getScrapeOffset(l.loop.Addr().UnsafePointer()))
}

// ErrLoopStopped is returned by ScrapeLoop.Scrape if the manager has stopped or replaced the loop.
var ErrLoopStopped = errors.New("scrape loop has stopped")

// Scrape scrapes the target once on the calling goroutine, with the current time as the timestamp.
// It does not change the schedule. The context that the appendable receives has the values of ctx.
// Canceling ctx fails the scrape, but stopping the manager does not.
//
// The scrape shares the loop's scrape cache, which is not safe for concurrent use. The caller must
// ensure that no scheduled scrape is running, and must block any that starts in the appendable's
// AppenderV2 method until Scrape returns.
func (l ScrapeLoop) Scrape(ctx context.Context) error {
	loop, err := l.copyWithContext(ctx)
	if err != nil {
		return err
	}
	scrapeAndReport(loop, time.Time{}, time.Now().Round(0), nil)
	return nil
}

// copyWithContext returns a shallow copy of the loop that uses ctx. The appendable can then tell
// the scrapes of the copy from the scheduled ones.
func (l ScrapeLoop) copyWithContext(ctx context.Context) (_ unsafe.Pointer, err error) {
	defer recoverMismatch(&err)
	if exposeField(l.loop, "ctx").Interface().(context.Context).Err() != nil {
		return nil, ErrLoopStopped
	}
	defer lockField(l.loop, "forcedErrMtx")()
	defer lockField(l.loop, "scrapeFailureLoggerMtx")()
	synchronization := []string{"forcedErrMtx", "scrapeFailureLoggerMtx", "disabledEndOfRunStalenessMarkers"}
	loop := reflect.New(l.loop.Type()).Elem()
	for field := range loop.Type().Fields() {
		if !slices.Contains(synchronization, field.Name) {
			exposeField(loop, field.Name).Set(exposeField(l.loop, field.Name))
		}
	}
	exposeField(loop, "parentCtx").Set(reflect.ValueOf(ctx))
	exposeField(loop, "appenderCtx").Set(reflect.ValueOf(scrape.ContextWithTarget(ctx, l.Target)))
	return loop.Addr().UnsafePointer(), nil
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
