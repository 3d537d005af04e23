// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestRestartsSideBySide checks that, during a rolling restart, each target has one sample per
// interval and counters do not reset. The counters count milliseconds, so that two scrapes in the
// same slot are detectable.
func TestRestartsSideBySide(t *testing.T) {
	t.Parallel()
	const targets = 60
	began := time.Now()
	counter := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, "# TYPE ms_total counter\nms_total %d\n", time.Since(began).Milliseconds())
	}))
	t.Cleanup(counter.Close)
	var config strings.Builder
	config.WriteString("global: {scrape_interval: 1s, scrape_timeout: 1s}\nscrape_configs:\n- job_name: counters\n  static_configs:\n")
	for i := range targets {
		fmt.Fprintf(&config, "  - {targets: ['%s'], labels: {__metrics_path__: '/%d', n: '%d'}}\n", counter.Listener.Addr(), i, i)
	}
	dir := t.TempDir()
	stock := harness.Stock(t, local.StockOptions{
		Bin: harness.BuildStock(t), Dir: dir, Data: filepath.Join(t.TempDir(), "data"), Config: config.String(),
	})
	c := harness.New(t, "--config.file="+filepath.Join(dir, "prometheus.yml"))
	s := &comparison{t: t, stock: stock.Client(), nodes: harness.Clients(t, c.Nodes)}
	t.Cleanup(s.stock.Close)
	s.await("samples of all targets", s.all(fmt.Sprintf("count(ms_total) == %d", targets)))
	time.Sleep(2 * time.Second)

	from := time.Now()
	for _, n := range c.Nodes {
		require.NoError(t, n.Stop())
		require.NoError(t, n.Start())
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		require.NoError(t, n.WaitReady(ctx))
		cancel()
		time.Sleep(2 * time.Second)
	}
	to := time.Now()
	time.Sleep(2 * time.Second) // Wait for the last samples to be stored.
	at, window := to.UnixMilli(), fmt.Sprintf("[%ds]", int(to.Sub(from).Seconds()))
	values := func(c *client.Client, expr string) map[string]float64 {
		res, err := c.Query(t.Context(), expr, at)
		require.NoError(t, err)
		out := map[string]float64{}
		for _, x := range res.Series {
			out[x.Labels], err = strconv.ParseFloat(x.Points[0].Value, 64)
			require.NoError(t, err)
		}
		require.Len(t, out, targets, expr)
		return out
	}
	for _, q := range []struct {
		expr  string
		delta float64
	}{
		{"resets(ms_total" + window + ")", 0},
		// A window boundary may fall between the two servers' scrapes.
		{"count_over_time(ms_total" + window + ")", 1},
		{"count_over_time(up" + window + ")", 1},
		{"sum_over_time(up" + window + ")", 1},
		{"rate(ms_total" + window + ")", 20}, // The expected rate is 1000.
	} {
		want := values(s.stock, q.expr)
		for i, n := range s.nodes {
			require.InDeltaMapValues(t, want, values(n, q.expr), q.delta, "%s on node %d", q.expr, i+1)
		}
	}
}
