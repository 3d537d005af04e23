// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"context"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// target serves metrics of all types, with start timestamps in the formats that support them, and
// returns its address.
func target(t *testing.T) string {
	t.Helper()
	reg := prometheus.NewRegistry()
	f := promauto.With(reg)
	f.NewCounter(prometheus.CounterOpts{Name: "requests_total"}).Inc()
	f.NewGauge(prometheus.GaugeOpts{Name: "temperature"}).Set(1)
	f.NewSummary(prometheus.SummaryOpts{Name: "summary"}).Observe(1)
	f.NewHistogram(prometheus.HistogramOpts{Name: "classic", Buckets: []float64{1, 2}}).Observe(1)
	f.NewHistogram(prometheus.HistogramOpts{Name: "native", NativeHistogramBucketFactor: 1.1}).Observe(1)
	s := httptest.NewServer(promhttp.HandlerFor(reg, promhttp.HandlerOpts{EnableOpenMetrics: true, EnableOpenMetricsTextCreatedSamples: true}))
	t.Cleanup(s.Close)
	return strings.TrimPrefix(s.URL, "http://")
}

// scraped returns the start timestamps of the scraped series.
func scraped(t *testing.T, s *local.Server) map[string]string {
	t.Helper()
	data, _ := read(t, s, newReader)
	out := starts(data)
	for key := range out {
		if !strings.Contains(key, "instance=") {
			delete(out, key)
		}
	}
	return out
}

// The test scrapes a target in all formats. The cluster then loses quorum, and the samples that
// the last node scrapes in island mode must fill the gap, with their start timestamps.
func TestStartTimestampsOfScrapes(t *testing.T) {
	t.Parallel()
	config := fmt.Sprintf(`
global: {scrape_interval: 1s, scrape_native_histograms: true}
scrape_configs:
- {job_name: proto, static_configs: [{targets: ['%[1]s']}]}
- {job_name: open, scrape_protocols: [OpenMetricsText1.0.0], static_configs: [{targets: ['%[1]s']}]}
- {job_name: text, scrape_protocols: [PrometheusText0.0.4], static_configs: [{targets: ['%[1]s']}]}
`, target(t))
	stock := harness.Stock(t, local.StockOptions{Bin: harness.BuildStock(t), Config: config, Flags: []string{features}})
	file := filepath.Join(t.TempDir(), "prometheus.yml")
	require.NoError(t, os.WriteFile(file, []byte(config), 0o600))
	c := harness.New(t, features, "--config.file="+file, "--cluster.island-after=5s")
	awaitLevel(t, c.Nodes)
	began := time.Now()
	await := func(n *local.Server) {
		t.Helper()
		harness.Await(t, waitTimeout, "the same start timestamps as in Prometheus", func(context.Context) error {
			want, got := scraped(t, stock.Server), scraped(t, n)
			for key, all := range want {
				// The first samples may predate the format level that supports start timestamps.
				if !strings.HasSuffix(got[key], all) {
					return fmt.Errorf("%w: %s has %q, not %q", errDiffers, key, got[key], all)
				}
			}
			if len(want) < 20 || len(got) != len(want) {
				return fmt.Errorf("%w: %d series, not %d", errDiffers, len(got), len(want))
			}
			return nil
		})
	}
	await(c.Nodes[0])

	last, cut := c.Nodes[2], time.Now()
	for _, n := range c.Nodes[:2] {
		require.NoError(t, n.Kill())
	}
	cl := last.Client().At(client.Local)
	defer cl.Close()
	harness.Await(t, waitTimeout, "scrapes in island mode", func(ctx context.Context) error {
		const metric = `requests_total{job="proto"}`
		expr := fmt.Sprintf("start_timestamp(%[1]s) > 0 and count_over_time(%[1]s[4s]) > 2 and timestamp(%[1]s) > %[2]d",
			metric, cut.Add(8*time.Second).Unix())
		r, err := cl.Query(ctx, expr, time.Now().UnixMilli())
		if err == nil && len(r.Series) == 0 {
			err = fmt.Errorf("%w: no start timestamps", errDiffers)
		}
		return err
	})
	alone := time.Now()
	harness.Start(t, c)
	harness.Await(t, waitTimeout, "the gap to be filled", func(context.Context) error {
		data, _ := read(t, c.Nodes[0], newReader)
		for key, samples := range data {
			if !strings.Contains(key, `"requests_total"`) || !strings.Contains(key, `"proto"`) {
				continue
			}
			n := 0
			for _, x := range samples {
				if x.T > began.Add(3*time.Second).UnixMilli() && x.ST == 0 {
					return fmt.Errorf("%w: %s", errDiffers, x)
				}
				if alone.Add(-3*time.Second).UnixMilli() < x.T && x.T < alone.UnixMilli() {
					n++
				}
			}
			if n >= 2 {
				return nil
			}
		}
		return fmt.Errorf("%w: the gap is not filled", errDiffers)
	})
}
