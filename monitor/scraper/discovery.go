// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/targetgroup"

	"github.com/deucaliondb/deucalion/cluster"
)

// The updates of Prometheus's discovery manager show neither which configuration they belong to nor
// whether a mechanism has failed or found nothing. Each job therefore reads its targets from its own
// mechanisms, and the manager's updates only signal a change.

// maxDiscoveryWait is how long the new settings of a job wait for their first discovery results.
const maxDiscoveryWait = 3 * time.Second

// mechanism is a service discovery configuration that records its results. Safe for concurrent use.
type mechanism struct {
	discovery.Config

	mu     sync.Mutex
	groups map[string]*targetgroup.Group // By source.
	// completeAt is zero until the first result. Kubernetes, Consul and file discovery deliver that in
	// parts without marking the last one, so it counts as complete only after discoveryGrace.
	completeAt time.Time
}

func newMechanism(cfg discovery.Config) *mechanism {
	m := &mechanism{Config: cfg, groups: map[string]*targetgroup.Group{}}
	if static, ok := cfg.(discovery.StaticConfig); ok {
		m.completeAt = time.Now()
		m.record(static)
	}
	return m
}

func (m *mechanism) record(groups []*targetgroup.Group) {
	m.mu.Lock()
	defer m.mu.Unlock()
	failed := m.Name() == "dns" && len(groups) == 0 // The other mechanisms send nothing if they fail.
	if m.completeAt.IsZero() && !failed {
		m.completeAt = time.Now().Add(discoveryGrace)
	}
	for _, g := range groups {
		if g != nil && len(g.Targets) > 0 {
			m.groups[g.Source] = g
		} else if g != nil {
			delete(m.groups, g.Source)
		}
	}
}

func (m *mechanism) results() (groups []*targetgroup.Group, completeAt time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Values(m.groups)), m.completeAt
}

// NewDiscoverer implements discovery.Config.
func (m *mechanism) NewDiscoverer(o discovery.DiscovererOptions) (discovery.Discoverer, error) {
	d, err := m.Config.NewDiscoverer(o)
	return recordingDiscoverer{d, m}, err
}

type recordingDiscoverer struct {
	discovery.Discoverer
	mechanism *mechanism
}

// Run records each update before it passes it on to the manager.
func (d recordingDiscoverer) Run(ctx context.Context, manager chan<- []*targetgroup.Group) {
	updates := make(chan []*targetgroup.Group)
	go d.Discoverer.Run(ctx, updates)
	for {
		select {
		case <-ctx.Done():
			return
		case groups, open := <-updates:
			if !open {
				return
			}
			d.mechanism.record(groups)
			select {
			case <-ctx.Done():
			case manager <- groups:
			}
		}
	}
}

// startDiscovery sets the mechanisms of jobs and starts the new ones. It waits for those of running
// jobs, which meanwhile keep their previous settings and targets. s.configMu must be held.
func (s *Scraper) startDiscovery(jobs jobConfigs) error {
	running, configs := *s.effective.Load(), map[string]discovery.Configs{}
	var known, awaited []*mechanism
	for _, job := range running {
		known = append(known, job.mechanisms...)
	}
	firstNew := len(known)
	for name, job := range jobs {
		job.mechanisms, configs[name] = nil, nil
		for _, cfg := range job.ServiceDiscoveryConfigs {
			// As in the manager, equal configurations share a mechanism, which survives a reload.
			i := slices.IndexFunc(known, func(m *mechanism) bool { return reflect.DeepEqual(m.Config, cfg) })
			if i < 0 {
				i, known = len(known), append(known, newMechanism(cfg))
			}
			if i >= firstNew && len(running[name].mechanisms) > 0 {
				awaited = append(awaited, known[i])
			}
			job.mechanisms = append(job.mechanisms, known[i])
			configs[name] = append(configs[name], known[i])
		}
		jobs[name] = job
	}
	err := s.discovery.ApplyConfig(configs)
	ctx, cancel := context.WithTimeout(s.ctx, maxDiscoveryWait)
	defer cancel()
	pending := func(m *mechanism) bool {
		_, completeAt := m.results()
		return completeAt.IsZero()
	}
	for ctx.Err() == nil && slices.ContainsFunc(awaited, pending) {
		cluster.Sleep(ctx, maxDiscoveryWait/30)
	}
	return err
}

// readDiscovery replaces the targets of c with the current results of its jobs' mechanisms.
func (c *catalog) readDiscovery() {
	sets := targetSets{}
	c.completeAt = map[string][]time.Time{}
	for name, job := range *c.jobs {
		sets[name] = nil
		for _, m := range job.mechanisms {
			groups, completeAt := m.results()
			sets[name] = append(sets[name], groups...)
			c.completeAt[name] = append(c.completeAt[name], completeAt)
		}
	}
	c.update(DropOversizedLabels(sets, c.logger))
}
