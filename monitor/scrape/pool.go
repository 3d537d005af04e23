// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/util/logging"
)

// pool holds this node's targets of one job.
type pool struct {
	all            *Pools
	logger         *slog.Logger
	externalLabels labels.Labels                          // As in Prometheus, a reload does not change the offsets.
	failureLog     atomic.Pointer[logging.JSONFileLogger] // May be nil.
	// ctx is canceled, together with the running requests, when the job or the scraper stops.
	ctx    context.Context
	cancel context.CancelFunc

	// Pools.mu protects the fields below.
	job          *config.ScrapeConfig
	clients      map[string]*client // By the path of the Unix socket. That for TCP always exists.
	loops        map[uint64]*loop   // By target.identity.
	dropped      []*scrape.Target
	droppedCount int
}

func newPool(all *Pools, job *config.ScrapeConfig) (*pool, error) {
	tcp, err := newClient(job, "", all.features.Zstd, all.clientOptions)
	if err != nil {
		return nil, err
	}
	p := &pool{
		all: all, logger: all.logger.With("scrape_pool", job.JobName), externalLabels: all.externalLabels,
		job: job, clients: map[string]*client{"": tcp},
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p, nil
}

func (p *pool) stop() {
	p.cancel()
	p.loops = nil
	p.closeClients(func(string) bool { return true })
}

// closeClients removes the clients whose socket matches. Their running requests continue.
func (p *pool) closeClients(match func(socket string) bool) {
	maps.DeleteFunc(p.clients, func(socket string, c *client) bool {
		if !match(socket) {
			return false
		}
		c.closeIdleConnections()
		return true
	})
}

// clientFor returns the client for a target. Each Unix socket has its own, because a client reuses
// connections by their host and port.
func (p *pool) clientFor(t *scrape.Target) *client {
	socket := t.GetValue(scrape.UnixSocketLabel)
	if p.clients[socket] != nil {
		return p.clients[socket]
	}
	c, err := newClient(p.job, socket, p.all.features.Zstd, p.all.clientOptions)
	if err != nil {
		p.logger.Error("Failed to create unix socket scrape client", "socket_path", socket, "err", err)
		return &client{err: fmt.Errorf("creating unix socket scrape client for %q: %w", socket, err)}
	}
	p.clients[socket] = c
	return c
}

// reload gives the targets new loops if the settings have changed. Their labels stay until the next sync.
func (p *pool) reload(job *config.ScrapeConfig) error {
	if reflect.DeepEqual(p.job, job) {
		return nil
	}
	start, metrics := time.Now(), p.all.metrics
	metrics.reloads.Inc()
	tcp, err := newClient(job, "", p.all.features.Zstd, p.all.clientOptions)
	if err != nil {
		metrics.reloadsFailed.Inc()
		return err
	}
	keepsCaches := hasSameSeries(p.job, job)
	p.closeClients(func(string) bool { return true })
	p.job, p.clients[""] = job, tcp
	for identity, old := range p.loops {
		cache := old.cache
		if !keepsCaches {
			cache = p.all.memory.newCache()
		}
		p.loops[identity] = p.newLoop(old.Target, identity, old.loopTiming, cache)
	}
	metrics.reloadTime.WithLabelValues(time.Duration(job.ScrapeInterval).String()).Observe(time.Since(start).Seconds())
	return nil
}

// hasSameSeries reports whether two jobs differ only in the settings with which Prometheus keeps its
// scrape caches. That shows in scrape_series_added.
func hasSameSeries(a, b *config.ScrapeConfig) bool {
	other := *b
	other.ScrapeInterval = a.ScrapeInterval
	other.ScrapeTimeout = a.ScrapeTimeout
	other.SampleLimit = a.SampleLimit
	other.HTTPClientConfig = a.HTTPClientConfig
	return reflect.DeepEqual(a, &other)
}

// sync replaces the targets, which include duplicates and the dropped and invalid ones.
func (p *pool) sync(targets []*target) {
	start, metrics, name := time.Now(), p.all.metrics, p.job.JobName
	before, sockets, invalid := p.loops, map[string]bool{"": true}, 0
	p.loops, p.dropped, p.droppedCount = make(map[uint64]*loop, len(before)), []*scrape.Target{}, 0
	b := labels.NewBuilder(labels.EmptyLabels())
	for _, t := range targets {
		switch {
		case t.invalid != nil:
			invalid++
			p.logger.Error("Creating target failed", "err", fmt.Errorf("instance 0 in group %s: %w", t.source, t.invalid))
		case t.hash == 0:
			p.addDropped(t)
		default:
			l := p.add(t, before[t.identity], b)
			sockets[l.Target.GetValue(scrape.UnixSocketLabel)] = true
		}
	}
	p.closeClients(func(socket string) bool { return !sockets[socket] })

	metrics.invalidTargets.WithLabelValues(name).Add(float64(invalid))
	metrics.targets.WithLabelValues(name).Set(float64(len(p.loops)))
	metrics.symbols.WithLabelValues(name) // It is 0, because this build of the labels has no symbol tables.
	metrics.syncTime.observe(name, time.Since(start))
	metrics.syncs.WithLabelValues(name).Inc()
}

func (p *pool) addDropped(t *target) {
	p.droppedCount++
	if p.job.KeepDroppedTargets == 0 || uint(len(p.dropped)) < p.job.KeepDroppedTargets {
		p.dropped = append(p.dropped, scrape.NewTarget(labels.EmptyLabels(), p.job, t.own, t.group))
	}
}

// add returns the loop of an active target. l is the one that it had before, or nil.
func (p *pool) add(t *target, l *loop, b *labels.Builder) *loop {
	l = cmp.Or(p.loops[t.identity], l)
	if l != nil {
		l.Target.SetScrapeConfig(p.job, t.own, t.group) // The discovered labels may have changed.
	} else {
		ls, _ := scrape.PopulateLabels(b, t.job, t.own, t.group) // The catalog has found them valid.
		listed := scrape.NewTarget(ls, p.job, t.own, t.group)
		times := loopTiming{Interval: t.interval, Timeout: t.timeout, Offset: Offset(ls, listed.URL(), t.interval, p.externalLabels)}
		l = p.newLoop(listed, t.identity, times, p.all.memory.newCache())
	}
	p.loops[t.identity] = l
	return l
}
