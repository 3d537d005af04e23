// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"errors"
	"sync"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/scrape"
)

// ScrapeConfigOf returns the configuration of the job that t belongs to.
//
// Why: the state machine records the series of each target by job, but an appender only learns the
// target. Its job label does not help, because discovery and relabeling can replace it.
//
// Relies on: the fields of scrape.Target that are named below.
//
// If that changes: ScrapeConfigOf returns an error, and only the scrape loops write stale markers.
//
// Tests: TestScrapeConfigOf.
//
// Upstream fix: a getter to go with Target.SetScrapeConfig.
func ScrapeConfigOf(t *scrape.Target) (*config.ScrapeConfig, error) {
	mu, muErr := privateField[sync.RWMutex](t, "mtx")
	cfg, cfgErr := privateField[*config.ScrapeConfig](t, "scrapeConfig")
	if err := errors.Join(muErr, cfgErr); err != nil {
		return nil, err
	}
	mu.RLock()
	defer mu.RUnlock()
	return *cfg, nil
}
