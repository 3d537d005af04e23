// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	common "github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
)

// upRecorder receives the samples of up.
type upRecorder chan upSample

type upSample struct {
	at    int64
	stale bool
}

func (r upRecorder) AppenderV2(context.Context) storage.AppenderV2 { return r }
func (upRecorder) Commit() error                                   { return nil }
func (upRecorder) Rollback() error                                 { return nil }

func (r upRecorder) Append(_ storage.SeriesRef, ls labels.Labels, _, t int64, v float64,
	_ *histogram.Histogram, _ *histogram.FloatHistogram, _ storage.AppendV2Options,
) (storage.SeriesRef, error) {
	if ls.Get(model.MetricNameLabel) == "up" {
		r <- upSample{t, value.IsStaleNaN(v)}
	}
	return 1, nil
}

func startLoop(t *testing.T, offset time.Duration) (IdleLoop, upRecorder) {
	refuse := func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("refused") }
	options := &scrape.Options{InitialScrapeOffset: offset, HTTPClientOptions: []common.HTTPClientOption{common.WithDialContextFunc(refuse)}}
	require.NoError(t, SetScrapeHostname(options, "a"))
	up := make(upRecorder, 100)
	m, err := scrape.NewManager(options, nil, nil, nil, up, prometheus.NewRegistry())
	require.NoError(t, err)
	t.Cleanup(m.Stop)
	cfg, err := config.Load("scrape_configs: [{job_name: a, scrape_interval: 1m}]", slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.NoError(t, m.ApplyConfig(cfg))
	loops, err := SyncScrapeLoops(m, map[string][]*targetgroup.Group{"a": {{Targets: []model.LabelSet{{model.AddressLabel: "app.test:80"}}}}})
	require.NoError(t, err)
	require.Len(t, loops, 1)
	require.Same(t, m.TargetsActive()["a"][0], loops[0].Target)
	return loops[0], up
}

func TestScrapeLoops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, stock := startLoop(t, 0)
		idle, up := startLoop(t, NeverScrape)
		time.Sleep(3 * time.Minute)
		require.Empty(t, up)
		l, err := idle.Control(up, nil)
		require.NoError(t, err)
		require.Equal(t, (<-stock).at%l.Interval.Milliseconds(), l.Offset.Milliseconds())

		now := time.Now()
		l.Scrape(now.Add(-time.Second), l.Timeout)
		require.Equal(t, upSample{now.UnixMilli() - 1000, false}, <-up)
		l.End()
		require.Equal(t, upSample{now.UnixMilli(), true}, <-up)
	})
}

// The linker does not compare the signatures of go:linkname.
func TestScrapeLoopSignatures(t *testing.T) {
	dir, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", "github.com/prometheus/prometheus").Output()
	require.NoError(t, err)
	for signature, file := range map[string]string{
		"func (m *Manager) reload() {": "manager.go",
		"func (sl *scrapeLoop) scrapeAndReport(last, appendTime time.Time, errc chan<- error) time.Time {":       "scrape.go",
		"func (sl *scrapeLoop) endOfRunStaleness(last time.Time, ticker *time.Ticker, interval time.Duration) {": "scrape.go",
	} {
		source, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), "scrape", file))
		require.NoError(t, err)
		require.True(t, strings.Contains(string(source), signature), signature)
	}
}
