// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	common "github.com/prometheus/common/config"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/util/logging"
)

// Pools holds the targets of this node by job, like Prometheus's scrape manager. It runs no scrapes,
// so none of its methods waits for one. Safe for concurrent use.
type Pools struct {
	features      Features
	clientOptions []common.HTTPClientOption
	memory        *scrapeMemory
	logger        *slog.Logger
	metrics       *poolMetrics

	mu             sync.Mutex // Protects the fields below, and those of the pools.
	jobs           jobConfigs
	externalLabels labels.Labels
	failureLogs    map[string]*logging.JSONFileLogger // By the name of the file.
	byJob          map[string]*pool
}

func newPools(f Features, clientOptions []common.HTTPClientOption, m *scrapeMemory, logger *slog.Logger, r prometheus.Registerer) *Pools {
	p := &Pools{features: f, clientOptions: clientOptions, memory: m, logger: logger, byJob: map[string]*pool{}}
	p.metrics = newPoolMetrics(r, p)
	return p
}

// configure stops the pools of removed jobs, and gives those of changed jobs new loops. It opens the
// scrape failure logs again, so that they can be rotated.
func (p *Pools) configure(jobs jobConfigs, externalLabels labels.Labels) error {
	logs, err := openFailureLogs(jobs)
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	defer closeFailureLogs(p.failureLogs)
	p.jobs, p.externalLabels, p.failureLogs = jobs, externalLabels, logs
	for name, pool := range p.byJob {
		job, exists := jobs[name]
		if !exists {
			pool.stop()
			delete(p.byJob, name)
			continue
		}
		pool.failureLog.Store(logs[job.ScrapeFailureLogFile])
		if reloadErr := pool.reload(job.ScrapeConfig); reloadErr != nil {
			pool.logger.Error("error reloading scrape pool", "err", reloadErr)
			err = errors.New("failed to apply the new configuration")
		}
	}
	return err
}

func openFailureLogs(jobs jobConfigs) (map[string]*logging.JSONFileLogger, error) {
	logs := map[string]*logging.JSONFileLogger{}
	for _, job := range jobs {
		name := job.ScrapeFailureLogFile
		if name == "" || logs[name] != nil {
			continue
		}
		log, err := logging.NewJSONFileLogger(name)
		if err != nil {
			closeFailureLogs(logs)
			return nil, err
		}
		logs[name] = log
	}
	return logs, nil
}

func closeFailureLogs(logs map[string]*logging.JSONFileLogger) {
	for _, log := range logs {
		_ = log.Close() // The files have no buffers.
	}
}

// sync replaces the targets of some jobs, and returns the loops of all jobs. It starts the missing
// pools of those jobs.
func (p *Pools) sync(targetsByJob map[string][]*target) (loops []*loop) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, targets := range targetsByJob {
		job, configured := p.jobs[name]
		if p.byJob[name] == nil && configured {
			p.start(job.ScrapeConfig)
		}
		if p.byJob[name] != nil {
			p.byJob[name].sync(targets)
		}
	}
	for _, pool := range p.byJob {
		loops = slices.AppendSeq(loops, maps.Values(pool.loops))
	}
	return loops
}

func (p *Pools) start(job *config.ScrapeConfig) {
	p.metrics.created.Inc()
	pool, err := newPool(p, job)
	if err != nil {
		p.metrics.creationsFailed.Inc()
		p.logger.Error("error creating new scrape pool", "err", err, "scrape_pool", job.JobName)
		return
	}
	pool.failureLog.Store(p.failureLogs[job.ScrapeFailureLogFile])
	p.byJob[job.JobName] = pool
}

// stop aborts all requests, and removes all targets.
func (p *Pools) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, pool := range p.byJob {
		pool.stop()
	}
	closeFailureLogs(p.failureLogs)
	p.failureLogs = nil
}

// mapPools returns a value for each job.
func mapPools[T any](p *Pools, valueOf func(*pool) T) map[string]T {
	p.mu.Lock()
	defer p.mu.Unlock()
	values := make(map[string]T, len(p.byJob))
	for name, pool := range p.byJob {
		values[name] = valueOf(pool)
	}
	return values
}

// TargetsActive returns the targets that this node scrapes, by job.
func (p *Pools) TargetsActive() map[string][]*scrape.Target {
	return mapPools(p, func(pool *pool) (targets []*scrape.Target) {
		for _, l := range pool.loops {
			targets = append(targets, l.Target)
		}
		return targets
	})
}

// TargetsDropped returns this node's share of the targets that relabeling drops, by job, up to
// keep_dropped_targets.
func (p *Pools) TargetsDropped() map[string][]*scrape.Target {
	return mapPools(p, func(pool *pool) []*scrape.Target { return pool.dropped })
}

// TargetsDroppedCounts counts the targets of TargetsDropped, without its limit.
func (p *Pools) TargetsDroppedCounts() map[string]int {
	return mapPools(p, func(pool *pool) int { return pool.droppedCount })
}

// ScrapePools returns the jobs whose pools have started.
func (p *Pools) ScrapePools() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.AppendSeq(make([]string, 0, len(p.byJob)), maps.Keys(p.byJob))
}

// ScrapePoolConfig returns the settings with which a job runs.
func (p *Pools) ScrapePoolConfig(job string) (*config.ScrapeConfig, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	pool := p.byJob[job]
	if pool == nil {
		return nil, fmt.Errorf("scrape pool %q not found", job)
	}
	return pool.job, nil
}
