// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"github.com/deucaliondb/deucalion/internal/cpu"
)

// MayDependOnNode exports mayDependOnNode.
var MayDependOnNode = mayDependOnNode

// CPUs returns the scheduler on which scrapes take turns.
func (s *Scraper) CPUs() *cpu.Scheduler { return s.memory.cpus }

// BeforeScrape makes each scrape loop call fn before it does anything else for a scrape. It must be
// called before any target is configured.
func (s *Scraper) BeforeScrape(fn func(job string)) { s.beforeScrape = fn }
