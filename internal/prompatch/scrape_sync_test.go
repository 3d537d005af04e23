// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"log/slog"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/scrape"
	"github.com/stretchr/testify/require"
)

// slowHandler takes a second to log an error.
type slowHandler struct{ slog.Handler }

func (h slowHandler) WithAttrs([]slog.Attr) slog.Handler { return h }

func (slowHandler) Enabled(_ context.Context, level slog.Level) bool {
	if level == slog.LevelError {
		time.Sleep(time.Second)
	}
	return false
}

func TestJobsAreSyncedInTurns(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	synctest.Test(t, func(t *testing.T) {
		options, logger := &scrape.Options{InitialScrapeOffset: NeverScrape}, slog.New(slowHandler{slog.DiscardHandler})
		require.NoError(t, SetScrapeHostname(options, "a"))
		m, err := scrape.NewManager(options, logger, nil, nil, make(upRecorder), prometheus.NewRegistry())
		require.NoError(t, err)
		defer m.Stop()
		cfg, err := config.Load("scrape_configs: [{job_name: a}, {job_name: b}, {job_name: c}]", logger)
		require.NoError(t, err)
		require.NoError(t, m.ApplyConfig(cfg))
		invalid, start := []*targetgroup.Group{{Targets: []model.LabelSet{{model.AddressLabel: "bad/address"}}}}, time.Now()
		_, err = SyncScrapeLoops(m, map[string][]*targetgroup.Group{"a": invalid, "b": invalid, "c": invalid})
		require.NoError(t, err)
		require.Equal(t, 3*time.Second, time.Since(start))
	})
}
