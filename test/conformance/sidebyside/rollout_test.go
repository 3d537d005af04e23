// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sidebyside_test

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// TestRollout gives new files to one node after another, and reloads a stock Prometheus once, together
// with the second node. Both must have the same series and alerts after every step, and the same
// series must have ended. The simulation's TestRollout checks the timing and many more orders.
func TestRollout(t *testing.T) {
	t.Parallel()
	bin := harness.BuildStock(t)
	r := &rollout{t: t, targets: fake.NewTargets(1), alertmanager: fake.NewAlertmanager()}
	t.Cleanup(r.targets.Close)
	t.Cleanup(r.alertmanager.Close)
	const lifecycle = "--web.enable-lifecycle"
	c := harness.Prepare(t, local.ClusterOptions{Flags: []string{lifecycle}})
	stock := harness.PrepareStock(t, local.StockOptions{Bin: bin, Flags: []string{lifecycle}})
	stockDir := filepath.Dir(stock.Log)
	r.writeFiles(stockDir, false)
	require.NoError(t, stock.Start())
	dirs := map[*local.Server]string{stock.Server: stockDir}
	for _, n := range c.Nodes {
		dirs[n] = t.TempDir()
		n.AddFlags("--config.file=" + r.writeFiles(dirs[n], false))
	}
	harness.Start(t, c)
	harness.WaitReady(t, stock.Server)
	r.comparison = &comparison{t: t, stock: stock.Client(), nodes: harness.Clients(t, c.Nodes)}
	t.Cleanup(r.stock.Close)
	push := func(s *local.Server) {
		r.writeFiles(dirs[s], true)
		cl := s.Client()
		defer cl.Close()
		resp, err := cl.Do(t.Context(), http.MethodPost, "/-/reload", nil, nil)
		require.NoError(t, err)
		require.NoError(t, resp.Err())
	}
	leader := harness.Leader(t, c)
	second, straggler := c.Followers(leader)[0], c.Followers(leader)[1]

	r.requireAgreement(leader)
	r.await("the old series", r.all(`count(http_requests_total) == 18`))
	r.compare(0)

	push(leader)
	r.compare(7) // Prometheus applies new targets within 5 seconds.
	require.Error(t, r.alertmanager.CheckReceived("New", time.Time{}), "the rules of one node took effect")

	push(second)
	push(stock.Server)
	r.await("the new series", r.all(`count(http_requests_total{team="a"} or http_requests_total{tier="b"}) == 12 and count(http_requests_total) == 15`))
	r.compare(0)
	switched := time.Now()

	require.NoError(t, straggler.Stop())
	harness.Start(t, c)
	r.compare(7)
	out, err := waitForAgreement(t, leader, "3s")
	require.Error(t, err, "%s", out)

	push(straggler)
	r.requireAgreement(leader)
	r.compare(2)
	finished := time.Now()
	r.await("the same series to end", func(ctx context.Context) error { return r.same(ctx, endedSeries) })
	r.await("the straggler to have stored no old series", func(ctx context.Context) error {
		return r.same(ctx, seriesOf(fmt.Sprintf(`present_over_time(http_requests_total[%dms] @ %s)`,
			finished.Sub(switched).Milliseconds(), client.Seconds(finished.UnixMilli()))))
	})
	requireOneSwitch(t, harness.ReadAll(t, leader))
}

// rollout holds the services and clients of TestRollout.
type rollout struct {
	*comparison
	t            *testing.T
	targets      *fake.Targets
	alertmanager *fake.Alertmanager
}

// writeFiles writes the old or the new files to dir, and returns the path of prometheus.yml. Each job
// has one kind of change, because Prometheus applies the kinds at different times. No job is removed,
// because Prometheus would write no stale markers for it.
func (r *rollout) writeFiles(dir string, updated bool) string {
	job := func(name string, targets int, settings string) string {
		if !updated {
			targets, settings = 6, ""
		}
		return "\n- {" + settings + strings.TrimPrefix(r.targets.ScrapeConfig(name, targets), "{")
	}
	config := "global: {scrape_interval: 1s, evaluation_interval: 1s}\nrule_files: [rules.yml]\nalerting: " + r.alertmanager.Config() +
		"\nscrape_configs:" +
		job("moved", 6, "metrics_path: /v2/metrics, relabel_configs: [{target_label: team, replacement: a}], ") +
		job("relabeled", 6, "metric_relabel_configs: [{target_label: tier, replacement: b}], ") +
		job("shrunk", 3, "")
	rules := "groups:\n- name: rollout\n  rules:\n  - {alert: Present, expr: 'group by (instance) (http_requests_total)'}\n"
	if updated {
		rules += "  - {alert: New, expr: vector(1)}\n"
	}
	file := filepath.Join(dir, "prometheus.yml")
	require.NoError(r.t, os.WriteFile(filepath.Join(dir, "rules.yml"), []byte(rules), 0o644))
	require.NoError(r.t, os.WriteFile(file, []byte(config), 0o644))
	return file
}

// compare waits until the cluster has stored some more scrapes of every target, and then until it
// has the same current series and alerts as Prometheus, and has never had other series.
func (r *rollout) compare(scrapes int) {
	r.t.Helper()
	start := time.Now()
	r.await("more scrapes", func(ctx context.Context) error {
		expr := fmt.Sprintf(`count(count_over_time(up[%dms]) >= %d) >= bool 15`, time.Since(start).Milliseconds()+1, scrapes)
		return r.nodes[0].Expect(ctx, expr, 1)
	})
	r.await("the current series", func(ctx context.Context) error { return r.same(ctx, seriesOf(`http_requests_total or up`)) })
	r.await("all series", func(ctx context.Context) error {
		return r.same(ctx, seriesOf(`present_over_time(http_requests_total[1h])`))
	})
	r.await("alerts", r.compareAlerts)
}

func seriesOf(expr string) func(context.Context, *client.Client) (map[string]bool, error) {
	return func(ctx context.Context, c *client.Client) (map[string]bool, error) {
		result, err := c.Query(ctx, expr, time.Now().UnixMilli())
		if err != nil {
			return nil, err
		}
		out := map[string]bool{}
		for _, s := range result.Series {
			out[s.Labels] = true
		}
		return out, nil
	}
}

// endedSeries returns the scraped series whose last sample is a stale marker.
func endedSeries(ctx context.Context, c *client.Client) (map[string]bool, error) {
	data, err := c.ReadAll(ctx)
	out := map[string]bool{}
	for key, samples := range data {
		if strings.Contains(key, "job=") && samples[len(samples)-1].Bits == value.StaleNaN {
			out[key] = true
		}
	}
	return out, err
}

// requireOneSwitch checks that no target was stored with the old settings after the new ones.
func requireOneSwitch(t *testing.T, data client.Data) {
	newLabel := regexp.MustCompile(`,(team|tier)="."`)
	switched := 0
	for _, key := range slices.Sorted(maps.Keys(data)) {
		if !newLabel.MatchString(key) {
			continue
		}
		switched++
		for _, s := range data[newLabel.ReplaceAllString(key, "")] {
			require.True(t, s.T <= data[key][0].T || s.Bits == value.StaleNaN, "%s starts at %d, but the old series has %s", key, data[key][0].T, s)
		}
	}
	require.GreaterOrEqual(t, switched, 12)
}

func (r *rollout) requireAgreement(n *local.Server) {
	r.t.Helper()
	out, err := waitForAgreement(r.t, n, "1m")
	require.NoError(r.t, err, "%s", out)
}

func waitForAgreement(t *testing.T, n *local.Server, timeout string) ([]byte, error) {
	return exec.CommandContext(t.Context(), os.Getenv("DEUCALION_BIN"), "peers", "--url="+n.Addr, "--wait-for-agreement", "--timeout="+timeout).CombinedOutput()
}
