// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/prometheus/scrape"
)

// poolRetryInterval is how often a node checks whether a failed scrape pool can start.
const poolRetryInterval = 5 * time.Second

// missingPool is a job that has discovered targets but no scrape pool.
type missingPool struct {
	checked time.Time
	err     error // The latest failure to create the job's HTTP client. Nil if the pool is only late.
}

// checkPools returns the sorted jobs whose scrape pools have failed to start, and updates missing.
// The scrape manager only logs such a failure, and tries again with its next update. checkPools
// causes an update when the job's HTTP client can be created, which is what usually fails.
func (s *Scraper) checkPools(missing map[string]*missingPool, inv *inventory, active map[string][]*scrape.Target, now time.Time) (failed []string) {
	jobs := map[string]bool{}
	for at := range inv.identities {
		if _, running := active[at.job]; !running {
			jobs[at.job] = true
		}
	}
	maps.DeleteFunc(missing, func(job string, _ *missingPool) bool { return !jobs[job] })
	for _, job := range slices.Sorted(maps.Keys(jobs)) {
		p := missing[job]
		if p == nil {
			p = &missingPool{}
			missing[job] = p
		}
		if now.Sub(p.checked) >= poolRetryInterval {
			_, err := s.clients.create(inv.configs[job])
			if err == nil && !p.checked.IsZero() { // At the first check, the pool is probably starting.
				s.retryPools.Store(true)
				s.wakeUp()
			}
			if err != nil && p.err == nil {
				s.logger.Warn("Scrape pool failed to start, leaving its targets to other nodes until it does", "job", job, "err", err)
			}
			p.checked, p.err = now, cmp.Or(err, p.err)
		}
		if p.err != nil {
			failed = append(failed, job)
		}
	}
	return failed
}
