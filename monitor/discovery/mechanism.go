// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package discovery

import (
	"context"
	"log/slog"
	"maps"
	"net/http/httptrace"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/file"
	"github.com/prometheus/prometheus/discovery/targetgroup"
)

// FirstResultTime is how long the parts of a first result may take to arrive. Kubernetes and Consul do
// not mark the last one.
const FirstResultTime = 8 * time.Second

// Set holds the mechanisms of a job or of an entry in the alerting section.
type Set []*Mechanism

// Groups returns the current target groups, which are immutable. The caller owns the slice.
func (s Set) Groups() (groups []*targetgroup.Group) {
	for _, m := range s {
		groups = m.appendGroups(groups)
	}
	return groups
}

// Mechanism is a service discovery configuration that records its results. Safe for concurrent use.
type Mechanism struct {
	discovery.Config
	manager *Manager
	worker  *worker
	targets atomic.Int64

	mu          sync.Mutex // Protects the fields below.
	bySource    map[string]*targetgroup.Group
	list        []*targetgroup.Group // Keeps the order of the groups until one changes. Nil if outdated.
	firstResult time.Time
	failure     failure
}

func newMechanism(manager *Manager, cfg discovery.Config) *Mechanism {
	m := &Mechanism{Config: cfg, manager: manager, worker: manager.gate.newWorker(), bySource: map[string]*targetgroup.Group{}}
	if static, ok := cfg.(discovery.StaticConfig); ok {
		m.Record(static)
	}
	return m
}

// Record applies an update. It keeps a known group in place of an equal one.
func (m *Mechanism) Record(groups []*targetgroup.Group) {
	m.manager.metrics.ReceivedUpdates.Inc()
	defer m.manager.Notify()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.failure = m.failure.afterUpdate()
	failed := m.Name() == "dns" && len(groups) == 0 // The other mechanisms send nothing if they fail.
	if m.firstResult.IsZero() && !failed {
		m.firstResult = time.Now()
	}
	for _, g := range groups {
		if g == nil || isUnchanged(m.bySource[g.Source], g) {
			continue
		}
		added := len(g.Targets)
		if old := m.bySource[g.Source]; old != nil {
			added -= len(old.Targets)
		}
		m.targets.Add(int64(added))
		m.bySource[g.Source], m.list = g, nil
		if len(g.Targets) == 0 {
			delete(m.bySource, g.Source)
		}
	}
}

func isUnchanged(old, g *targetgroup.Group) bool {
	if old == nil {
		return len(g.Targets) == 0
	}
	return old.Labels.Equal(g.Labels) && slices.EqualFunc(old.Targets, g.Targets, model.LabelSet.Equal)
}

func (m *Mechanism) appendGroups(groups []*targetgroup.Group) []*targetgroup.Group {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.list == nil {
		// A stable order lets the consumers recognize the unchanged parts.
		for _, source := range slices.Sorted(maps.Keys(m.bySource)) {
			m.list = append(m.list, m.bySource[source])
		}
	}
	return append(groups, m.list...)
}

// FirstResult returns when the first result, or a part of it, has arrived. It is zero until then.
func (m *Mechanism) FirstResult() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.firstResult
}

// Queued reports whether m is waiting for its turn on the CPUs.
func (m *Mechanism) Queued() bool { return len(m.worker.queued) > 0 }

// NewDiscoverer implements discovery.Config. The discoverer sends nothing, and calls Record instead.
func (m *Mechanism) NewDiscoverer(o discovery.DiscovererOptions) (discovery.Discoverer, error) {
	switch cfg := m.Config.(type) {
	case discovery.StaticConfig:
		return runFunc(func(context.Context) {}), nil
	case *file.SDConfig:
		return runFunc(newFileReader(m, cfg, o.Logger).run), nil
	}
	o.Logger = slog.New(failureRecorder{o.Logger.Handler(), m})
	d, err := m.Config.NewDiscoverer(o)
	if err != nil {
		m.setFailure(failure{text: err.Error()})
		m.manager.metrics.FailedConfigs.Inc()
		return nil, err
	}
	return runFunc(func(ctx context.Context) { m.run(ctx, d) }), nil
}

type runFunc func(context.Context)

// Run implements discovery.Discoverer.
func (f runFunc) Run(ctx context.Context, _ chan<- []*targetgroup.Group) { f(ctx) }

// run records the updates of d, and makes d take turns. Nearly all discoverers pass their context to
// an HTTP client, so a turn can begin with a response, and end with the update that results from it.
func (m *Mechanism) run(ctx context.Context, d discovery.Discoverer) {
	w := m.worker
	defer w.pause()
	var responded atomic.Bool
	awaitTurn := func() {
		w.resume(ctx)
		responded.Store(true)
	}
	trace := &httptrace.ClientTrace{
		GotFirstResponseByte: awaitTurn,
		PutIdleConn:          func(error) { awaitTurn() }, // A slow body has lost its turn by its end.
	}
	updates := make(chan []*targetgroup.Group)
	go d.Run(httptrace.WithClientTrace(ctx, trace), updates)
	for {
		select {
		case <-ctx.Done():
			return
		case groups, open := <-updates:
			if !open {
				return
			}
			first := m.FirstResult()
			isComplete := !first.IsZero() && time.Since(first) >= FirstResultTime
			if !responded.Swap(false) && isComplete {
				w.resume(ctx) // Holds back a stream of updates, such as that of a Kubernetes watch.
			}
			m.Record(groups)
			w.pause()
		}
	}
}
