// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/scrape"
	"github.com/stretchr/testify/require"
)

func TestScrapeLoops(t *testing.T) {
	options := &scrape.Options{PassMetadataInContext: true, DiscoveryReloadOnStartup: true, InitialScrapeOffset: time.Hour}
	m, err := scrape.NewManager(options, nil, nil, nil, &observingAppendable{}, prometheus.NewRegistry())
	require.NoError(t, err)
	cfg, err := config.Load("scrape_configs: [{job_name: a, scrape_interval: 1m}]", slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.NoError(t, m.ApplyConfig(cfg))
	groups := make(chan map[string][]*targetgroup.Group, 1)
	groups <- map[string][]*targetgroup.Group{"a": {{Targets: []model.LabelSet{{model.AddressLabel: "app.test:80"}}}}}
	go func() { _ = m.Run(groups) }()
	require.Eventually(t, func() bool { return len(m.TargetsActive()["a"]) == 1 }, time.Minute, 10*time.Millisecond)

	loops, err := ScrapeLoops(m)
	require.NoError(t, err)
	require.Len(t, loops, 1)
	require.Same(t, m.TargetsActive()["a"][0], loops[0].Target)
	require.False(t, loops[0].Finished())

	m.Stop()
	require.True(t, loops[0].Finished())
}
