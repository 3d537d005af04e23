// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// slowDiscovery delivers its groups after a delay.
type slowDiscovery struct {
	discovery.StaticConfig
	name  string
	delay time.Duration
}

func (d slowDiscovery) Name() string { return d.name }

func (d slowDiscovery) NewDiscoverer(discovery.DiscovererOptions) (discovery.Discoverer, error) {
	return d, nil
}

func (d slowDiscovery) Run(ctx context.Context, up chan<- []*targetgroup.Group) {
	timeutil.Sleep(ctx, d.delay)
	select {
	case <-ctx.Done():
	case up <- d.StaticConfig:
	}
}

// discoverAfter returns a mechanism that finds one group for each address.
func discoverAfter(delay time.Duration, addresses ...model.LabelValue) slowDiscovery {
	d := slowDiscovery{name: "slow", delay: delay}
	for _, a := range addresses {
		d.StaticConfig = append(d.StaticConfig, &targetgroup.Group{Source: string(a), Targets: []model.LabelSet{{model.AddressLabel: a}}})
	}
	return d
}

func (n *fakeNode) configureDiscovery(settings string, mechanisms ...discovery.Config) {
	cfg := n.config(0, settings)
	cfg.ScrapeConfigs[0].ServiceDiscoveryConfigs = mechanisms
	require.NoError(n.c.t, n.ApplyConfig(cfg))
}

func TestDiscoveryCompletesWithItsLastMechanism(t *testing.T) {
	runFakeNodes(t, ShardSpread, -1, func(c *fakeNodes) {
		n := c.nodes[0]
		completeAfter := func(d time.Duration) bool {
			time.Sleep(d)
			return n.presence(protocol.PresenceQuery{"j": nil})["j"].Discovered
		}
		fast, slow := discoverAfter(0, "a:80", "b:80"), discoverAfter(time.Minute)
		n.configureDiscovery("", fast, slow)
		require.False(t, completeAfter(50*time.Second))
		require.False(t, completeAfter(11*time.Second), "more groups may follow")
		require.True(t, completeAfter(discoveryGrace), "an empty result counts")
		n.configureDiscovery("sample_limit: 9,", fast, slow)
		require.True(t, completeAfter(time.Second), "unchanged mechanisms keep their results")
		n.configureDiscovery("", fast, slowDiscovery{name: "dns"})
		require.False(t, completeAfter(time.Minute), "the lookup has failed")
	})
}

func TestNewSettingsNeverSeeOldTargets(t *testing.T) {
	const keep = "relabel_configs: [{source_labels: [__address__], regex: 'own:80', action: keep}],"
	for _, delay := range []time.Duration{2 * time.Second, time.Minute} {
		runFakeNodes(t, ShardSpread, -1, func(c *fakeNodes) {
			n := c.nodes[0]
			n.configureDiscovery(keep, discoverAfter(0, "own:80", "foreign:80"))
			time.Sleep(time.Minute)
			go n.configureDiscovery("", discoverAfter(delay, "own:80"))
			for range 200 {
				time.Sleep(50 * time.Millisecond)
				active := n.pools.TargetsActive()["j"]
				for _, target := range active {
					require.Equal(t, "own:80", target.URL().Host)
				}
				if delay < maxDiscoveryWait {
					require.Len(t, active, 1, "the target must continue")
				}
			}
			time.Sleep(2 * time.Minute)
			require.Len(t, n.pools.TargetsActive()["j"], 1)
		})
	}
}
