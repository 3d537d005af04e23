// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"reflect"

	"github.com/prometheus/prometheus/scrape"
)

// SaveHealth returns a function that restores the current health of t, after a scrape that says
// nothing about the target. Target.Report cannot set the health to unknown.
func SaveHealth(t *scrape.Target) (restore func()) {
	health, at, took, err := t.Health(), t.LastScrape(), t.LastScrapeDuration(), t.LastError()
	return func() {
		t.Report(at, took, err)
		fields := reflect.ValueOf(t).Elem()
		defer lockField(fields, "mtx")()
		exposeField(fields, "health").Set(reflect.ValueOf(health))
	}
}
