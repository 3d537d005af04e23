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
// Why: the scraper needs the name and the settings of a target's job, for target_limit and
// track_timestamps_staleness. The job label does not help, because discovery and relabeling can
// replace it.
//
// Relies on: the fields of scrape.Target that are named below.
//
// If that changes: ScrapeConfigOf returns an error. The state machine then ignores
// track_timestamps_staleness, and all scrapes fail while any job exceeds its target_limit.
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
