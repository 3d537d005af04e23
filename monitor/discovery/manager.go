// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package discovery runs Prometheus's service discovery so that it cannot starve Raft, scrapes or
// rules.
//
// Each discovery configuration has a goroutine. If a hundred of them decode at once, every step of
// Raft waits for a hundred time slices, and elections time out. They therefore take turns (gate.go).
// Unchanged files are not decoded again (files.go), and unchanged target groups keep their identity
// (mechanism.go), so that they need no relabeling.
//
// Changes of the targets thus arrive later on a busy node. If it cannot decode all HTTP responses
// within their refresh_interval, it keeps the previous targets, and
// prometheus_sd_refresh_failures_total rises.
package discovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/discovery"

	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// batchTime is how long updates are collected, because many mechanisms deliver a result in parts.
const batchTime = 100 * time.Millisecond

// Options configures a Manager.
type Options struct {
	Name       string // For logs and metrics.
	Logger     *slog.Logger
	Registerer prometheus.Registerer
	SDMetrics  *discovery.SDMetrics
}

// Manager runs the mechanisms of named target sets, such as jobs. Safe for concurrent use.
type Manager struct {
	// providers only starts and stops the mechanisms. Its Run method would poll ten times per second,
	// and its updates show neither which configuration they belong to nor whether a mechanism has
	// failed or found nothing.
	providers   *discovery.Manager
	ctx         context.Context
	metrics     *discovery.Metrics
	fileMetrics *fileMetrics
	gate        *gate
	watchers    watchers
	updated     chan struct{}

	mu   sync.Mutex // Protects sets.
	sets map[string]Set
}

// NewManager returns a manager whose mechanisms stop when ctx is done.
func NewManager(ctx context.Context, o Options, options ...func(*discovery.Manager)) (*Manager, error) {
	m := &Manager{ctx: ctx, gate: newGate(), updated: make(chan struct{}, 1)}
	logger := o.Logger.With("component", "discovery manager "+o.Name)
	m.providers = discovery.NewManager(ctx, logger, prometheus.NewRegistry(), o.SDMetrics, options...)
	if m.providers == nil {
		return nil, errors.New("cannot create a discovery manager; see the log for details")
	}
	var err error
	if m.metrics, err = discovery.NewManagerMetrics(o.Registerer, o.Name); err != nil {
		return nil, fmt.Errorf("register the metrics of service discovery: %w", err)
	}
	if m.fileMetrics, err = registerFileMetrics(o); err != nil {
		return nil, fmt.Errorf("register the metrics of file discovery: %w", err)
	}
	return m, nil
}

// ApplyConfig starts the new mechanisms, stops the obsolete ones, and returns those of each set.
// Equal configurations share a mechanism, which survives a reload.
func (m *Manager) ApplyConfig(configs map[string]discovery.Configs) (map[string]Set, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var known Set
	for name, set := range m.sets {
		known = append(known, set...)
		if _, stays := configs[name]; !stays {
			m.metrics.DiscoveredTargets.DeleteLabelValues(name)
			m.metrics.LastUpdated.DeleteLabelValues(name)
		}
	}
	sets, wrapped := map[string]Set{}, map[string]discovery.Configs{}
	for name := range configs {
		sets[name] = nil
		for _, cfg := range configs[name] {
			i := slices.IndexFunc(known, func(k *Mechanism) bool { return reflect.DeepEqual(k.Config, cfg) })
			if i < 0 {
				i, known = len(known), append(known, newMechanism(m, cfg))
			}
			if !slices.Contains(sets[name], known[i]) {
				sets[name], wrapped[name] = append(sets[name], known[i]), append(wrapped[name], known[i])
			}
		}
		m.metrics.DiscoveredTargets.WithLabelValues(name)
	}
	m.sets = sets
	m.metrics.FailedConfigs.Set(0) // Mechanism.NewDiscoverer counts them.
	defer m.Notify()
	return sets, m.providers.ApplyConfig(wrapped)
}

// Notify makes Run report an update.
func (m *Manager) Notify() { signal(m.updated) }

// Run calls updated after each reload and each batch of results, even if the targets are the same.
// It returns when the manager's context is done.
func (m *Manager) Run(updated func()) {
	for {
		select {
		case <-m.ctx.Done():
			return
		case <-m.updated:
		}
		if !timeutil.Sleep(m.ctx, batchTime) {
			return
		}
		select {
		case <-m.updated: // Belongs to this batch.
		default:
		}
		m.countUpdate()
		updated()
	}
}

func (m *Manager) countUpdate() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.metrics.SentUpdates.Inc()
	for name, set := range m.sets {
		var targets int64
		for _, mechanism := range set {
			targets += mechanism.targets.Load()
		}
		m.metrics.DiscoveredTargets.WithLabelValues(name).Set(float64(targets))
		m.metrics.LastUpdated.WithLabelValues(name).SetToCurrentTime()
	}
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
