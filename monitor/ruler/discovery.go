// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"context"
	"errors"
	"sync"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/targetgroup"

	"github.com/deucaliondb/deucalion/monitor/scraper"
)

// alertmanagerDiscovery discovers Alertmanagers. It runs on every node, so that a new leader knows
// them before its first alert fires.
type alertmanagerDiscovery struct {
	manager *discovery.Manager
	cancel  context.CancelFunc
	wg      sync.WaitGroup

	mu      sync.Mutex // Protects the fields below.
	groups  map[string][]*targetgroup.Group
	changed chan struct{} // Closed and replaced when groups changes.
}

func startAlertmanagerDiscovery(o Options) (*alertmanagerDiscovery, error) {
	ctx, cancel := context.WithCancel(context.Background())
	a := &alertmanagerDiscovery{cancel: cancel, changed: make(chan struct{})}
	a.manager = discovery.NewManager(ctx, o.Logger.With("component", "discovery manager notify"), o.Registerer, o.SDMetrics,
		discovery.Name("notify"), scraper.LimitDiscoveryResponses())
	if a.manager == nil {
		cancel()
		return nil, errors.New("cannot register the metrics of Alertmanager discovery")
	}
	a.wg.Go(func() { _ = a.manager.Run() }) // Run only returns the context's error.
	a.wg.Go(func() {
		for groups := range a.manager.SyncCh() {
			groups = scraper.DropOversizedLabels(groups, o.Logger)
			a.mu.Lock()
			a.groups = groups
			close(a.changed)
			a.changed = make(chan struct{})
			a.mu.Unlock()
		}
	})
	return a, nil
}

// latest returns the discovered target groups, and a channel that is closed when they change.
func (a *alertmanagerDiscovery) latest() (map[string][]*targetgroup.Group, <-chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.groups, a.changed
}

func (a *alertmanagerDiscovery) applyConfig(c *config.Config) error {
	configs := make(map[string]discovery.Configs)
	for name, am := range c.AlertingConfig.AlertmanagerConfigs.ToMap() {
		configs[name] = am.ServiceDiscoveryConfigs
	}
	return a.manager.ApplyConfig(configs)
}
