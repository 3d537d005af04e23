// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/scrape"
	"github.com/stretchr/testify/require"
)

// A loop that waits for its first scheduled scrape can scrape its target immediately.
func TestScrapeLoops(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		_, _ = io.WriteString(w, "# TYPE good gauge\ngood 1\n")
	}))
	defer server.Close()
	options := &scrape.Options{PassMetadataInContext: true, DiscoveryReloadOnStartup: true, InitialScrapeOffset: time.Hour}
	m, err := scrape.NewManager(options, nil, nil, nil, &observingAppendable{}, prometheus.NewRegistry())
	require.NoError(t, err)
	cfg, err := config.Load("scrape_configs: [{job_name: a, scrape_interval: 1m}]", slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.NoError(t, m.ApplyConfig(cfg))
	groups := make(chan map[string][]*targetgroup.Group, 1)
	address := model.LabelValue(server.Listener.Addr().String())
	groups <- map[string][]*targetgroup.Group{"a": {{Targets: []model.LabelSet{{model.AddressLabel: address}}}}}
	go func() { _ = m.Run(groups) }()
	require.Eventually(t, func() bool { return len(m.TargetsActive()["a"]) == 1 }, time.Minute, 10*time.Millisecond)

	loops, err := ScrapeLoops(m)
	require.NoError(t, err)
	require.Len(t, loops, 1)
	loop, before := loops[0], time.Now()
	require.Same(t, m.TargetsActive()["a"][0], loop.Target)
	require.Equal(t, time.Minute, loop.Interval)
	next := loop.NextScrape()
	require.WithinRange(t, next, before.Add(time.Hour), time.Now().Add(time.Hour+time.Minute))

	require.NoError(t, loop.Scrape(t.Context()))
	require.Equal(t, scrape.HealthGood, loop.Target.Health())
	require.WithinRange(t, loop.Target.LastScrape(), before, time.Now())
	require.Len(t, loop.Target.ListMetadata(), 1, "the scrape must use the loop's cache")

	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	require.NoError(t, loop.Scrape(canceled))
	require.ErrorIs(t, loop.Target.LastError(), context.Canceled)

	m.Stop()
	require.ErrorIs(t, loop.Scrape(t.Context()), ErrLoopStopped)
}
