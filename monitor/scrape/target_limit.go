// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// errTargetLimit is wrapped by the error of every target whose job exceeds its target_limit.
var errTargetLimit = errors.New("target_limit exceeded")

// targetLimiter enforces target_limit in place of the scrape manager, which could count only this
// node's share of a job. Every node counts all the targets that it has discovered, so the result
// does not depend on which nodes are alive. The error and the metrics are those of Prometheus.
type targetLimiter struct {
	errs     atomic.Pointer[map[string]error] // By job, for those that exceed their limit.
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
	l.errs.Store(new(map[string]error))
	for _, metric := range []prometheus.Collector{l.limits, l.exceeded} {
		r.Unregister(metric) // Removes the collector that has the same name.
		if err := r.Register(metric); err != nil {
			return nil, fmt.Errorf("register the target_limit metrics: %w", err)
		}
	}
	return l, nil
}

// update counts the targets that one Prometheus would scrape, after relabeling and deduplication. A
// machine-local target counts once, not once per machine. It must not be called concurrently.
func (l *targetLimiter) update(c *catalog) {
	errs := map[string]error{}
	for job, cfg := range *c.jobs {
		l.limits.WithLabelValues(job).Set(float64(cfg.TargetLimit)) // removedJobs deletes it.
		active, distinct := c.relabeled[job].active, map[uint64]bool{}
		if cfg.TargetLimit == 0 || uint(len(active)) <= cfg.TargetLimit {
			continue
		}
		for _, t := range active {
			distinct[t.labelsHash] = true
		}
		if uint(len(distinct)) > cfg.TargetLimit {
			l.exceeded.Inc()
			errs[job] = fmt.Errorf("%w (number of targets: %d, limit: %d)", errTargetLimit, len(distinct), cfg.TargetLimit)
		}
	}
	l.errs.Store(&errs)
}

// check returns the error with which a scrape of t must fail, or nil.
func (l *targetLimiter) check(t *scrape.Target) error {
	if len(*l.errs.Load()) == 0 {
		return nil
	}
	job, err := prompatch.ScrapeConfigOf(t)
	if err != nil {
		return err
	}
	return (*l.errs.Load())[job.JobName]
}
