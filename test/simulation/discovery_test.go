// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"os"
	"path/filepath"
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

	// EmptyIf names a file in the directory of the configuration. While it exists, no address is
	// discovered.
	EmptyIf string `yaml:"empty_if"`

	dir string
}

// SetDirectory implements config.DirectorySetter.
func (d *simDiscovery) SetDirectory(dir string) { d.dir = dir }

func (d *simDiscovery) isEmpty() bool {
	_, err := os.Stat(filepath.Join(d.dir, d.EmptyIf))
	return err == nil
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
		group, empty := &targetgroup.Group{Source: "sim"}, d.isEmpty()
		if !empty {
			for _, a := range d.Addresses {
				group.Targets = append(group.Targets, prommodel.LabelSet{prommodel.AddressLabel: prommodel.LabelValue(a)})
			}
		}
		select {
		case updates <- []*targetgroup.Group{group}:
		case <-ctx.Done():
		}
		for ctx.Err() == nil && d.isEmpty() == empty {
			pause(ctx, time.Second)
		}
	}
}
