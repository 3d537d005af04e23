// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/prometheus/prometheus/config"
	_ "github.com/prometheus/prometheus/discovery/http" // Registers http_sd_configs.
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v2"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

func TestClusterNeedsNoLeader(t *testing.T) {
	i := newInstance(t, nil)
	data := i.get("/api/v1/cluster").json(t)["data"].(map[string]any)
	require.Equal(t, "solo", data["leader"])
	require.Equal(t, "c1", data["cluster_id"])
	require.Equal(t, "solo", data["nodes"].([]any)[0].(map[string]any)["id"])
	i.Set(state{NoLeader: true})
	data = i.get("/api/v1/cluster").json(t)["data"].(map[string]any)
	require.Empty(t, data["leader"])
}

// The status lists the replicas of an HA pair and how many series each is elected for. The list is
// empty if there are no replicas.
func TestClusterListsHAReplicas(t *testing.T) {
	i := newInstance(t, nil)
	senders := func() any { return i.get("/api/v1/cluster").json(t)["data"].(map[string]any)["senders"] }
	require.Equal(t, []any{}, senders())
	s := i.FSM.Settings()
	s.MinVersion, s.ReplicaLabels = entry.Level, "replica"
	_, err := i.Propose(t.Context(), entry.EncodeSettings(s))
	require.NoError(t, err)
	at := time.Now().Truncate(time.Millisecond)
	i.store(t, floats(at.Add(-time.Second), 1, "__name__", "x", "replica", "a"))
	i.store(t, floats(at, 1, "__name__", "x", "replica", "b"))
	require.Equal(t, []any{
		map[string]any{"name": "a", "newest": float64(at.UnixMilli() - 1000), "series": 1.},
		map[string]any{"name": "b", "newest": float64(at.UnixMilli()), "series": 0.},
	}, senders())
}

// A stopped node counts as a voter until it is removed, and the status reports the reduced failure
// tolerance.
func TestClusterWarnsOfMissingVoters(t *testing.T) {
	i := newInstance(t, nil)
	require.NotContains(t, i.get("/api/v1/cluster").text, "warnings")
	i.Set(state{Away: []string{"n2", "n3"}})
	body := i.get("/api/v1/cluster").json(t)
	data := body["data"].(map[string]any)
	require.EqualValues(t, 3, data["voters"])
	require.EqualValues(t, 1, data["reachable_voters"])
	require.EqualValues(t, 0, data["failure_tolerance"])
	require.Contains(t, body["warnings"].([]any)[0], "1 of 3 voters are available (unavailable: n2, n3)")
}

// The stream of live notifications stays open until the client disconnects.
func TestLiveNotifications(t *testing.T) {
	i := newInstance(t, nil)
	server := httptest.NewServer(i.handler)
	defer server.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	open := func() *http.Response {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, server.URL+"/api/v1/notifications/live", nil)
		require.NoError(t, err)
		res, err := http.DefaultClient.Do(req)
		require.NoError(t, err)
		return res
	}
	first := open()
	defer first.Body.Close()
	require.Equal(t, 200, first.StatusCode)
	require.Equal(t, "text/event-stream", first.Header.Get("Content-Type"))
	second := open()
	defer second.Body.Close()
	require.Equal(t, 204, second.StatusCode, "only one subscriber is allowed")
	cancel()
}

func TestConfigurationWithoutSecrets(t *testing.T) {
	conf, err := config.Load(`
remote_write: [{url: 'http://u:hidden1@w/x', headers: {X-Token: hidden2}}]
remote_read: [{url: 'http://u:hidden3@r/x', headers: {X-Token: hidden4}}]
tracing: {endpoint: e, headers: {x-token: hidden5}}
scrape_configs:
- job_name: j
  proxy_url: http://u:hidden6@proxy
  http_sd_configs: [{url: 'http://u:hidden7@sd/x'}]
  http_headers: {X-Token: {secrets: [hidden8]}, X-Api-Key: {values: [hidden9, "hidden\n\n10"]}}
  proxy_connect_header: {X-Token: [hidden11]}
  params: {api_key: [hidden12]}
  relabel_configs:
  - {target_label: __param_key, replacement: hidden13}
  - {target_label: zone, replacement: north}
  - {source_labels: [__meta_a_label_with_a_very_long_name, __meta_another_label_with_a_long_name, __param_key], regex: hidden14, action: drop}
  - {source_labels: [__param_key], regex: (.+), target_label: __param_token, replacement: $1}
alerting:
  alertmanagers: [{http_headers: {filters: {values: [hidden15]}}, sigv4: {access_key: hidden16, secret_key: hidden17}}]
`, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	i := newInstance(t, func(c *api.Config) { c.PrometheusConfig = func() config.Config { return *conf } })
	a := i.get("/api/v1/status/config")
	require.Equal(t, http.StatusOK, a.code)
	require.NotContains(t, a.text, "hidden")
	shown := &config.Config{}
	require.NoError(t, yaml.UnmarshalStrict([]byte(a.json(t)["data"].(map[string]any)["yaml"].(string)), shown))
	require.Equal(t, map[string]string{"X-Token": "<secret>"}, shown.RemoteWriteConfigs[0].Headers)
	require.Equal(t, "http://u:xxxxx@w/x", shown.RemoteWriteConfigs[0].URL.String())
	rules := shown.ScrapeConfigs[0].RelabelConfigs
	require.Equal(t, []string{"north", "(.+)", "$1"}, []string{rules[1].Replacement, rules[3].Regex.String(), rules[3].Replacement})
	require.Equal(t, "hidden2", conf.RemoteWriteConfigs[0].Headers["X-Token"], "redaction must not modify the configuration")
}
