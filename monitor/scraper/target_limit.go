// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/scrape"
)

// errTargetLimit is wrapped by the error of every target whose job exceeds its target_limit.
var errTargetLimit = errors.New("target_limit exceeded")

// targetLimiter enforces target_limit in place of the scrape manager, which could count only this
// node's share of a job. Every node counts all the targets that it has discovered, so the result
// does not depend on which nodes are alive. The error and the metrics are those of Prometheus.
type targetLimiter struct {
	errs     atomic.Pointer[map[uint64]error] // By targetHash, for the targets that must fail.
	jobs     map[string]*config.ScrapeConfig  // The configurations at the last update.
	limits   *prometheus.GaugeVec
	exceeded prometheus.Counter
}

// newTargetLimiter replaces the scrape manager's metrics for target_limit, which must already be
// registered with r.
func newTargetLimiter(r prometheus.Registerer) (*targetLimiter, error) {
	l := &targetLimiter{
		limits: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "prometheus_target_scrape_pool_target_limit",
			Help: "Maximum number of targets allowed in this scrape pool.",
		}, []string{"scrape_job"}),
		exceeded: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "prometheus_target_scrape_pool_exceeded_target_limit_total",
			Help: "Total number of times scrape pools hit the target limit, during sync or config reload.",
		}),
	}
	l.errs.Store(new(map[uint64]error))
	for _, metric := range []prometheus.Collector{l.limits, l.exceeded} {
		r.Unregister(metric) // Removes the collector that has the same name.
		if err := r.Register(metric); err != nil {
			return nil, fmt.Errorf("register the target_limit metrics: %w", err)
		}
	}
	return l, nil
}

// withoutTargetLimits returns a copy of cfg for the scrape manager, and reports whether any job had
// a target_limit. The jobs of cfg must be inlined.
func withoutTargetLimits(cfg *config.Config) (_ *config.Config, limited bool) {
	out := *cfg
	out.ScrapeConfigs = make([]*config.ScrapeConfig, len(cfg.ScrapeConfigs))
	for i, job := range cfg.ScrapeConfigs {
		unlimited := *job
		unlimited.TargetLimit = 0
		out.ScrapeConfigs[i] = &unlimited
		limited = limited || job.TargetLimit > 0
	}
	return &out, limited
}

// update applies the limits to own, the targets that this node is about to scrape. It must not be
// called concurrently.
func (l *targetLimiter) update(c *catalog, own keySets) {
	for job := range l.jobs {
		if c.configs[job] == nil {
			l.limits.DeleteLabelValues(job)
		}
	}
	l.jobs = c.configs
	errs := map[uint64]error{}
	for job, cfg := range c.configs {
		l.limits.WithLabelValues(job).Set(float64(cfg.TargetLimit))
		if cfg.TargetLimit == 0 {
			continue
		}
		if n := c.countTargets(job); uint(n) > cfg.TargetLimit {
			l.exceeded.Inc()
			err := fmt.Errorf("%w (number of targets: %d, limit: %d)", errTargetLimit, n, cfg.TargetLimit)
			for hash := range own[job] {
				errs[hash] = err
			}
		}
	}
	l.errs.Store(&errs)
}

// check returns the error with which a scrape of t must fail, or nil.
func (l *targetLimiter) check(t *scrape.Target) error {
	errs := *l.errs.Load()
	if len(errs) == 0 {
		return nil
	}
	return errs[targetHash(t)]
}

// countTargets returns the number of targets that one Prometheus would scrape for a job, after
// relabeling and deduplication. A machine-local target counts once, not once per machine.
func (c *catalog) countTargets(job string) int {
	distinct := map[uint64]bool{}
	for _, g := range c.sets[job] {
		for _, id := range c.identities[jobGroup{job, g}] {
			if id.hash != 0 {
				distinct[id.labelsHash] = true
			}
		}
	}
	return len(distinct)
}
