// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	prommodel "github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/targetgroup"
)

func init() { discovery.RegisterConfig(&simDiscovery{}) }

// simDiscovery is the service discovery mechanism sim_sd_configs. It lets nodes with the same
// configuration discover different addresses. The real mechanisms need sockets or inotify, which do
// not work in simulated time.
type simDiscovery struct {
	Addresses []string `yaml:"addresses"`

	empty *atomic.Bool // while true, no address is discovered
}

// bindDiscovery connects the only mechanism in configs to the switch that empties it.
func bindDiscovery(configs discovery.Configs, empty *atomic.Bool) {
	configs[0].(*simDiscovery).empty = empty
}

// Name implements discovery.Config.
func (*simDiscovery) Name() string { return "sim" }

// NewDiscoverer implements discovery.Config.
func (d *simDiscovery) NewDiscoverer(discovery.DiscovererOptions) (discovery.Discoverer, error) {
	return d, nil
}

// NewDiscovererMetrics implements discovery.Config.
func (*simDiscovery) NewDiscovererMetrics(prometheus.Registerer, discovery.RefreshMetricsInstantiator) discovery.DiscovererMetrics {
	return &discovery.NoopDiscovererMetrics{}
}

// Run implements discovery.Discoverer.
func (d *simDiscovery) Run(ctx context.Context, updates chan<- []*targetgroup.Group) {
	for ctx.Err() == nil {
		group, empty := &targetgroup.Group{Source: "sim"}, d.empty.Load()
		if !empty {
			for _, a := range d.Addresses {
				group.Targets = append(group.Targets, prommodel.LabelSet{prommodel.AddressLabel: prommodel.LabelValue(a)})
			}
		}
		select {
		case updates <- []*targetgroup.Group{group}:
		case <-ctx.Done():
		}
		for ctx.Err() == nil && d.empty.Load() == empty {
			pause(ctx, time.Second)
		}
	}
}
