// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package runbook_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// TestWholeSiteIsLost follows "Restore" in backup.md with default options, after the loss of all disks
// and of the bucket. The page at the end needs the old history, a pushed password and a pushed rule.
func TestWholeSiteIsLost(t *testing.T) {
	const password = "correct-horse"
	s := newSite(t)
	var isClosed, paged atomic.Bool
	shop := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, given, _ := r.BasicAuth()
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		switch {
		case given != password:
			w.WriteHeader(http.StatusUnauthorized)
		case isClosed.Load():
			fmt.Fprintln(w, "shop_closed 1")
		}
	}))
	defer shop.Close()
	pager := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // Alertmanager repeats an incomplete request.
		if strings.Contains(string(body), `"alertname":"ShopClosed"`) {
			paged.Store(true)
		}
	}))
	defer pager.Close()
	alertmanager := harness.Alertmanager(t, pager.URL)

	s.useBucket()
	s.settings[len(s.settings)-1] = "--config.source=cluster"
	config := filepath.Join(s.dir, "config")
	require.NoError(t, os.Mkdir(config, 0o700))
	s.file("config/prometheus.yml", "global: {external_labels: {cluster: eu1}}")
	lost := s.newCluster(1)[0]
	s.run("config", "push", config, lost.url())
	s.writeHistory(lost)

	s.file("config/shop.password", password)
	s.file("config/rules.yml", "groups: [{name: shop, rules: [{alert: ShopClosed, expr: 'shop_closed and on () count_over_time(requests[1h] offset 22d)'}]}]")
	s.file("config/prometheus.yml", fmt.Sprintf(`
global: {external_labels: {cluster: eu1}, scrape_interval: 1s, evaluation_interval: 1s}
rule_files: [rules.yml]
alerting: {alertmanagers: [{static_configs: [{targets: [%q]}]}]}
scrape_configs: [{job_name: shop, static_configs: [{targets: [%q]}], basic_auth: {username: u, password_file: shop.password}}]
`, alertmanager.Addr, shop.Listener.Addr()))
	s.run("config", "push", config, lost.url())
	s.ignored = func(series string) bool { return !strings.Contains(series, "requests") }
	var backedUp client.Data
	s.await("a scrape", func(context.Context) error {
		backedUp = harness.ReadAll(t, lost.Server)
		if len(backedUp) == len(s.want) {
			return errors.New("there is only the history")
		}
		return nil
	})
	from := s.backUp(lost)
	s.destroy(lost)
	require.NoError(t, os.RemoveAll(s.bucket))

	isClosed.Store(true)
	page := section(t, "backup.md", "restore")
	nodes := s.newCluster(3)
	s.run(page.command("config push", config, nodes[0].url())...)
	require.Contains(t, s.run(page.command("restore", from, nodes[0].url())...), "Restore complete: the cluster serves every sample of the source.")
	s.requireSamples(nodes...)
	restored := harness.ReadAll(t, nodes[1].Server)
	for series, samples := range backedUp {
		require.Empty(t, client.Diff(client.Data{series: samples}, client.Data{series: restored[series][:len(samples)]}, 3))
	}
	s.await("the page", func(context.Context) error {
		if !paged.Load() {
			return errors.New("the receiver has got no notification")
		}
		return nil
	})
	s.afterRecovery(nodes...)
}
