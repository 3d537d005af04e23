// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"maps"
	"slices"
	"time"

	"github.com/prometheus/prometheus/scrape"
)

const (
	// poolRetryInterval is how often a node checks whether a failed scrape pool can start.
	poolRetryInterval = 5 * time.Second
	// poolStartTimeout is how long a pool may be missing without a known reason. The scrape manager
	// starts no pools while it waits for the scrapes of removed targets.
	poolStartTimeout = 30 * time.Second
)

// missingPool is a job that has discovered targets but no scrape pool.
type missingPool struct {
	since   time.Time
	checked time.Time
	failed  bool
	err     error // The result of the last attempt to create the job's HTTP client.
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
			p = &missingPool{since: now}
			missing[job] = p
		}
		if now.Sub(p.checked) >= poolRetryInterval {
			_, err := s.clients.create(inv.configs[job])
			if err == nil && !p.checked.IsZero() { // At the first check, the pool is probably starting.
				s.retryPools.Store(true)
				s.wakeUp()
			}
			if !p.failed && (err != nil || now.Sub(p.since) >= poolStartTimeout) {
				s.logger.Warn("Scrape pool failed to start, leaving its targets to other nodes until it does", "job", job, "err", err)
				p.failed = true
			}
			p.checked, p.err = now, err
		}
		if p.failed {
			failed = append(failed, job)
		}
	}
	return failed
}
