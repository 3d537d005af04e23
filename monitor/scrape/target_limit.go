// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// errTargetLimit is wrapped by the error of every target whose job exceeds its target_limit.
var errTargetLimit = errors.New("target_limit exceeded")

// targetLimiter enforces target_limit. Every node counts all the targets that it has discovered, so the
// result does not depend on which nodes are alive. The error and the metrics are those of Prometheus.
type targetLimiter struct {
	errs     atomic.Pointer[map[string]error] // By job, for those that exceed their limit.
	limits   *prometheus.GaugeVec
	exceeded prometheus.Counter
}

func newTargetLimiter(metrics promauto.Factory) *targetLimiter {
	l := &targetLimiter{
		limits: metrics.NewGaugeVec(prometheus.GaugeOpts{
			Name: "prometheus_target_scrape_pool_target_limit",
			Help: "Maximum number of targets allowed in this scrape pool.",
		}, []string{"scrape_job"}),
		exceeded: metrics.NewCounter(prometheus.CounterOpts{
			Name: "prometheus_target_scrape_pool_exceeded_target_limit_total",
			Help: "Total number of times scrape pools hit the target limit, during sync or config reload.",
		}),
	}
	l.errs.Store(new(map[string]error))
	return l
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
			distinct[t.identity] = true
		}
		if uint(len(distinct)) > cfg.TargetLimit {
			l.exceeded.Inc()
			errs[job] = fmt.Errorf("%w (number of targets: %d, limit: %d)", errTargetLimit, len(distinct), cfg.TargetLimit)
		}
	}
	l.errs.Store(&errs)
}

// check returns the error with which the scrapes of a job must fail, or nil.
func (l *targetLimiter) check(job string) error { return (*l.errs.Load())[job] }
