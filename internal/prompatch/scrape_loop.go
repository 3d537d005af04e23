// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"

	"github.com/prometheus/prometheus/scrape"
)

// ScrapeLoop is the loop in which a scrape manager scrapes one target.
type ScrapeLoop struct {
	Target *scrape.Target

	loop        reflect.Value // A scrape.scrapeLoop.
	appenderCtx context.Context
	stopped     <-chan struct{}
}

// ScrapeLoops returns the scrape loops of m. It waits while m applies a configuration.
//
// Why: the other scrape patches work on loops, which the manager does not expose.
//
// Relies on: the fields that are named in this file.
//
// If that changes: ScrapeLoops returns an error.
//
// Tests: TestScrapeLoops.
//
// Upstream fix: see the patches that use it.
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
		Target: t, loop: loop,
		appenderCtx: exposeField(loop, "appenderCtx").Interface().(context.Context),
		stopped:     exposeField(loop, "stopped").Interface().(chan struct{}),
	}
}

// ErrLoopStopped means that the manager has stopped or replaced a loop.
var ErrLoopStopped = errors.New("scrape loop has stopped")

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
