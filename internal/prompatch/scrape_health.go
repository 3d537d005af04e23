// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"reflect"

	"github.com/prometheus/prometheus/scrape"
)

// SaveHealth returns a function that restores the current health of t, after a scrape that says
// nothing about the target.
//
// Why: a scrape that got no turn must not mark its target as down, and Target.Report cannot set the
// health back to unknown.
//
// Relies on: the fields mtx and health of scrape.Target.
//
// If that changes: restore panics.
//
// Tests: TestScrapeWithoutTurnIsDiscarded in monitor/scrape.
//
// Upstream fix: a setter for the health of a target.
func SaveHealth(t *scrape.Target) (restore func()) {
	health, at, took, err := t.Health(), t.LastScrape(), t.LastScrapeDuration(), t.LastError()
	return func() {
		t.Report(at, took, err)
		fields := reflect.ValueOf(t).Elem()
		defer lockField(fields, "mtx")()
		exposeField(fields, "health").Set(reflect.ValueOf(health))
	}
}
