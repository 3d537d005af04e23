// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"maps"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/util/libmetrics"
	"github.com/deucaliondb/deucalion/internal/util/tick"
)

// Prometheus never deletes the net_conntrack_dialer_* series of a job. Deleting them once is not
// enough, because a connection that is closed later creates one of them again.
const (
	jobCleanupInterval = 10 * time.Second
	// jobCleanupPeriod exceeds the five minutes after which a client closes an idle connection.
	jobCleanupPeriod = 10 * time.Minute
)

// removedJobs holds the time at which each recently removed job was stopped.
type removedJobs map[string]time.Time

// update records that the running jobs have changed.
func (r removedJobs) update(before, after jobConfigs) {
	for name := range before {
		r[name] = time.Now()
	}
	for name := range after {
		delete(r, name)
	}
	r.deleteMetrics()
}

func (r removedJobs) deleteMetrics() {
	if len(r) == 0 {
		return
	}
	libmetrics.DeleteDialers(func(name string) bool { return !r[name].IsZero() })
	maps.DeleteFunc(r, func(_ string, at time.Time) bool { return time.Since(at) > jobCleanupPeriod })
}

// runJobCleanup deletes the metrics of removed jobs until s.ctx is done.
func (s *Scraper) runJobCleanup() {
	for ; s.ctx.Err() == nil; cluster.Sleep(s.ctx, tick.Until(jobCleanupInterval)) {
		if s.configMu.TryLock() { // A reload can hold the lock for a whole scrape timeout.
			s.removed.deleteMetrics()
			s.configMu.Unlock()
		}
	}
}
