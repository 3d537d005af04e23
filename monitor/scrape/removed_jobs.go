// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"maps"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/internal/libmetrics"
)

// Prometheus never deletes the net_conntrack_dialer_* series of a job. Deleting them once is not
// enough, because a connection that is closed later creates one of them again. Likewise, an update
// of the targets that races with a reload creates the target_limit of a removed job again.
const (
	jobCleanupInterval = 10 * time.Second
	// jobCleanupPeriod exceeds the five minutes after which a client closes an idle connection.
	jobCleanupPeriod = 10 * time.Minute
)

// removedJobs deletes the metrics of recently removed jobs. Not safe for concurrent use.
type removedJobs struct {
	registerer prometheus.Registerer // Has the metrics of the pools.
	stoppedAt  map[string]time.Time
}

// update records that the running jobs have changed.
func (r *removedJobs) update(before, after jobConfigs) {
	for name := range before {
		r.stoppedAt[name] = time.Now()
	}
	for name := range after {
		delete(r.stoppedAt, name)
	}
	r.deleteMetrics()
}

func (r *removedJobs) contains(job string) bool { return !r.stoppedAt[job].IsZero() }

func (r *removedJobs) deleteMetrics() {
	if len(r.stoppedAt) == 0 {
		return
	}
	libmetrics.DeleteDialers(r.contains)
	if registry, ok := r.registerer.(*prometheus.Registry); ok {
		libmetrics.Delete(registry, "prometheus_target_", func(ls prometheus.Labels) bool { return r.contains(ls["scrape_job"]) })
	}
	maps.DeleteFunc(r.stoppedAt, func(_ string, at time.Time) bool { return time.Since(at) > jobCleanupPeriod })
}

func (s *Scraper) cleanUpJobs() {
	if s.configMu.TryLock() { // A reload can hold the lock while it waits for discovery.
		s.removed.deleteMetrics()
		s.configMu.Unlock()
	}
}
