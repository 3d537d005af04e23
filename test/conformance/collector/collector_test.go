// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package collector_test

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

func TestMain(m *testing.M) { harness.Main(m) }

const deadline = 30 * time.Second

// protocol is a way for the Collector to send metrics.
type protocol struct {
	exporter string
	settings string // in addition to those of the manual
}

func TestCollector(t *testing.T) {
	for name, p := range map[string]protocol{
		"OTLP":             {"otlp_http", ""},
		"remote write 1.0": {"prometheus_remote_write", ""},
		"remote write 2.0": {"prometheus_remote_write", "protobuf_message: io.prometheus.write.v2.Request"},
	} {
		t.Run(name, func(t *testing.T) { sendAndCompare(t, p) })
	}
}

func sendAndCompare(t *testing.T, p protocol) {
	stock, cluster := startServers(t)
	follower := cluster.Followers(harness.Leader(t, cluster))[0]
	collector := startCollector(t, p, stock, follower)
	clients := harness.Clients(t, []*local.Server{collector, stock, follower})
	receiver, destinations := clients[0], clients[1:]

	// Some exports overtake others, as they do with parallel senders.
	order := []uint64{1, 2, 4, 3, 7, 5, 6, 8}
	app := application{start: time.Now().Add(-5 * time.Minute), random: rand.New(rand.NewPCG(1, 2))}
	for _, n := range order {
		body, err := pmetricotlp.NewExportRequestFromMetrics(app.export(n)).MarshalProto()
		require.NoError(t, err)
		header := http.Header{"Content-Type": {"application/x-protobuf"}}
		resp, err := receiver.Do(t.Context(), http.MethodPost, "/v1/metrics", header, body)
		require.NoError(t, err)
		require.NoError(t, resp.Err())
	}
	for _, c := range destinations {
		harness.Await(t, deadline, "all exports", func(ctx context.Context) error {
			return c.Expect(ctx, "count_over_time(queue_size[1h])", float64(len(order)))
		})
	}
	require.NoError(t, collector.Stop())

	log, err := os.ReadFile(collector.Log)
	require.NoError(t, err)
	require.NotRegexp(t, `(?i)\terror\t|dropping data|partial success`, string(log))
	wantSamples := harness.ReadAll(t, stock)
	wantExemplars := exemplarsOf(t, stock)
	const tracedPoints = 3 // All but the gauge.
	require.Equal(t, len(order)*tracedPoints*exemplarsPerPoint, strings.Count(wantExemplars, `"trace_id"`))
	for _, node := range cluster.Nodes {
		require.Empty(t, client.Diff(wantSamples, harness.ReadAll(t, node), 10), node.Name)
		require.JSONEq(t, wantExemplars, exemplarsOf(t, node), node.Name)
	}
}

// startServers starts Prometheus and a cluster with the same configuration.
func startServers(t *testing.T) (*local.Server, *local.Cluster) {
	const config = "storage: {tsdb: {out_of_order_time_window: 2h}}"
	stock := harness.Stock(t, local.StockOptions{
		Bin: harness.BuildStock(t), Dir: t.TempDir(), Config: config,
		Flags: []string{"--web.enable-otlp-receiver", "--web.enable-remote-write-receiver", "--enable-feature=exemplar-storage"},
	})
	cluster := harness.New(t, "--web.enable-otlp-receiver", "--config.file="+writeFile(t, config))
	harness.AwaitLevel(t, entry.Level, cluster.Nodes...)
	return stock.Server, cluster
}

// startCollector starts a Collector that receives OTLP and sends it to each destination.
func startCollector(t *testing.T, p protocol, destinations ...*local.Server) *local.Server {
	var names []string
	var exporters strings.Builder
	for _, s := range destinations {
		name := p.exporter + "/" + s.Name
		names = append(names, name)
		settings := strings.ReplaceAll(settingsFromManual(t, p.exporter), "deucalion:9090", s.Addr)
		fmt.Fprintf(&exporters, "  %s:\n%s    %s\n", name, settings, p.settings)
	}
	collector := harness.PrepareProgram(t, harness.BuildCollector(t), func(addr string) []string {
		config := fmt.Sprintf(`
receivers:
  otlp: {protocols: {http: {endpoint: %q}}}
exporters:
%s
service:
  telemetry: {metrics: {level: none}}
  pipelines:
    metrics: {receivers: [otlp], exporters: [%s]}
`, addr, &exporters, strings.Join(names, ", "))
		return []string{
			"--config=" + writeFile(t, config),
			"--feature-gates=exporter.prometheusremotewritexporter.enableSendingRW2",
		}
	})
	require.NoError(t, collector.Start())
	c := collector.Client()
	defer c.Close()
	harness.Await(t, deadline, "the Collector to listen", func(ctx context.Context) error {
		_, err := c.Do(ctx, http.MethodGet, "/", nil, nil)
		return err
	})
	return collector
}

// settingsFromManual returns the indented lines with which the manual configures an exporter.
func settingsFromManual(t *testing.T, exporter string) string {
	page, err := os.ReadFile("../../../docs/how-to/senders.md")
	require.NoError(t, err)
	match := regexp.MustCompile(`(?m)^  ` + exporter + `:.*\n((?:    .*\n)+)`).FindSubmatch(page)
	require.NotNil(t, match, "the manual has no settings for %s", exporter)
	return string(match[1])
}

func writeFile(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "config.yml")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func exemplarsOf(t *testing.T, s *local.Server) string {
	c := s.Client()
	defer c.Close()
	var all json.RawMessage
	require.NoError(t, c.Data(t.Context(), "/api/v1/query_exemplars", url.Values{"query": {`{job="shop"}`}}, &all))
	return string(all)
}
