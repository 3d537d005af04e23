// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"fmt"
	"runtime"
	"time"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// MayDependOnNode exports mayDependOnNode.
var MayDependOnNode = mayDependOnNode

// ScrapeNow scrapes the only target of a job, which must have no scheduled scrapes, and returns the
// target's error.
func (s *Scraper) ScrapeNow(ctx context.Context, job string) error {
	loops, err := prompatch.ScrapeLoops(s.manager)
	if err != nil {
		return err
	}
	for _, l := range loops {
		if l.Target.GetValue("job") != job {
			continue
		}
		for time.Since(l.Target.LastScrape()) < time.Millisecond { // Timestamps must differ.
			runtime.Gosched()
		}
		loop := s.memory.latestLoop(l.Target)
		if loop == nil {
			loop = s.memory.meter(l)
		}
		if err := l.Scrape(context.WithValue(ctx, makeUpKey{}, loop)); err != nil {
			return err
		}
		return l.Target.LastError()
	}
	return fmt.Errorf("job %s has no target", job)
}
