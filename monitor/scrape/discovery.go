// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"slices"
	"time"

	promdiscovery "github.com/prometheus/prometheus/discovery"

	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/discovery"
)

const (
	// maxDiscoveryWait is how long the new settings of a job wait for their first discovery results.
	maxDiscoveryWait = 3 * time.Second
	// maxQueuedDiscoveryWait replaces it while discovery waits for the CPUs of a busy node.
	maxQueuedDiscoveryWait = 30 * time.Second
)

// startDiscovery sets the mechanisms of jobs and starts the new ones. It waits for those of running
// jobs, which meanwhile keep their previous settings and targets. s.configMu must be held.
func (s *Scraper) startDiscovery(jobs jobConfigs) error {
	running, configs := *s.effective.Load(), map[string]promdiscovery.Configs{}
	for name, job := range jobs {
		configs[name] = job.ServiceDiscoveryConfigs
	}
	sets, err := s.discovery.ApplyConfig(configs)
	var known, awaited discovery.Set
	for name, job := range running {
		known = append(known, job.mechanisms...)
		if len(job.mechanisms) > 0 {
			awaited = append(awaited, sets[name]...)
		}
	}
	for name, job := range jobs {
		job.mechanisms = sets[name]
		jobs[name] = job
	}
	awaitResults(s.ctx, slices.DeleteFunc(awaited, func(m *discovery.Mechanism) bool { return slices.Contains(known, m) }))
	return err
}

// awaitResults waits a limited time for the first result of each mechanism. It modifies pending.
func awaitResults(ctx context.Context, pending discovery.Set) {
	ctx, cancel := context.WithTimeout(ctx, maxQueuedDiscoveryWait)
	defer cancel()
	for lastQueued := time.Now(); ctx.Err() == nil; timeutil.Sleep(ctx, maxDiscoveryWait/30) {
		pending = slices.DeleteFunc(pending, func(m *discovery.Mechanism) bool { return !m.FirstResult().IsZero() })
		if slices.ContainsFunc(pending, (*discovery.Mechanism).Queued) {
			lastQueued = time.Now()
		}
		if len(pending) == 0 || time.Since(lastQueued) >= maxDiscoveryWait {
			return
		}
	}
}

// completionTime returns when the first result of m counts as complete, or zero if there is none.
func completionTime(m *discovery.Mechanism) time.Time {
	first := m.FirstResult()
	_, isStatic := m.Config.(promdiscovery.StaticConfig)
	if isStatic || first.IsZero() {
		return first
	}
	return first.Add(discovery.FirstResultTime)
}

// readDiscovery replaces the targets of c with the current results of its jobs' mechanisms, and
// reports whether c has changed.
func (c *catalog) readDiscovery() (changed bool) {
	sets, completeAt := targetSets{}, map[string][]time.Time{}
	for name, job := range *c.jobs {
		for _, m := range job.mechanisms { // Before the groups, which must be at least as new.
			completeAt[name] = append(completeAt[name], completionTime(m))
		}
		sets[name] = job.mechanisms.Groups()
		changed = changed || !slices.Equal(completeAt[name], c.completeAt[name])
	}
	c.completeAt = completeAt
	return c.update(sets) || changed
}
