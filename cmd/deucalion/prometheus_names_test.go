// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"github.com/stretchr/testify/require"
)

// mixinMetrics lists the metrics that the alerts and dashboards in documentation/prometheus-mixin
// of Prometheus 3.15 use. It omits the names from before Prometheus 2.23, for which the mixin also
// has the new names, and these:
//   - prometheus_sd_kubernetes_failures_total, because the test may be built without Kubernetes
//     discovery.
//   - prometheus_remote_storage_samples_dropped_total, which only appears once a sample has been
//     dropped.
//   - prometheus_tsdb_wal_segment_current and prometheus_wal_watcher_current_segment, because there
//     is no TSDB WAL.
const mixinMetrics = `process_start_time_seconds
	prometheus_build_info
	prometheus_config_last_reload_successful
	prometheus_engine_queries
	prometheus_engine_queries_concurrent_max
	prometheus_engine_query_duration_seconds
	prometheus_engine_query_duration_seconds_count
	prometheus_notifications_alertmanagers_discovered
	prometheus_notifications_errors_total
	prometheus_notifications_queue_capacity
	prometheus_notifications_queue_length
	prometheus_notifications_sent_total
	prometheus_remote_storage_enqueue_retries_total
	prometheus_remote_storage_queue_highest_sent_timestamp_seconds
	prometheus_remote_storage_queue_highest_timestamp_seconds
	prometheus_remote_storage_samples_failed_total
	prometheus_remote_storage_samples_in_total
	prometheus_remote_storage_samples_pending
	prometheus_remote_storage_samples_retried_total
	prometheus_remote_storage_samples_total
	prometheus_remote_storage_sent_batch_duration_seconds_bucket
	prometheus_remote_storage_shard_capacity
	prometheus_remote_storage_shards
	prometheus_remote_storage_shards_desired
	prometheus_remote_storage_shards_max
	prometheus_remote_storage_shards_min
	prometheus_rule_evaluation_failures_total
	prometheus_rule_group_iterations_missed_total
	prometheus_rule_group_rules
	prometheus_sd_discovered_targets
	prometheus_sd_refresh_failures_total
	prometheus_target_interval_length_seconds_count
	prometheus_target_interval_length_seconds_sum
	prometheus_target_metadata_cache_entries
	prometheus_target_scrape_pool_exceeded_label_limits_total
	prometheus_target_scrape_pool_exceeded_target_limit_total
	prometheus_target_scrapes_exceeded_body_size_limit_total
	prometheus_target_scrapes_exceeded_sample_limit_total
	prometheus_target_scrapes_sample_duplicate_timestamp_total
	prometheus_target_scrapes_sample_out_of_bounds_total
	prometheus_target_scrapes_sample_out_of_order_total
	prometheus_target_sync_failed_total
	prometheus_target_sync_length_seconds_sum
	prometheus_tsdb_clean_start
	prometheus_tsdb_compactions_failed_total
	prometheus_tsdb_head_chunks
	prometheus_tsdb_head_samples_appended_total
	prometheus_tsdb_head_series
	prometheus_tsdb_reloads_failures_total`

// libraryMetrics lists the metrics that Prometheus's libraries register with the global registry.
const libraryMetrics = `net_conntrack_listener_conn_accepted_total
	net_conntrack_listener_conn_closed_total
	net_conntrack_dialer_conn_attempted_total
	prometheus_template_text_expansions_total
	prometheus_template_text_expansion_failures_total
	prometheus_remote_storage_string_interner_zero_reference_releases_total`

// metricValue returns the value of a metric without labels, given the response of /metrics.
func metricValue(t *testing.T, text, name string) float64 {
	t.Helper()
	m := regexp.MustCompile(`(?m)^` + name + ` (\S+)$`).FindStringSubmatch(text)
	require.NotNil(t, m, name)
	v, err := strconv.ParseFloat(m[1], 64)
	require.NoError(t, err)
	return v
}

func TestPrometheusMixinMetrics(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file, rules := filepath.Join(dir, "c.yml"), filepath.Join(dir, "r.yml")
	port := freePort(t)
	require.NoError(t, os.WriteFile(rules, []byte("groups: [{name: g, rules: [{alert: A, expr: vector(1)}]}]"), 0o600))
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, `
global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: [%[1]q]
alerting: {alertmanagers: [{static_configs: [{targets: ["%[3]s"]}]}]}
remote_write: [{url: "http://%[3]s"}]
scrape_configs:
- {job_name: prometheus, static_configs: [{targets: ["127.0.0.1:%[2]d"]}]}
- {job_name: found, http_sd_configs: [{url: "http://%[3]s"}]}
`, rules, port, downAddress(t)), 0o600))
	data := filepath.Join(dir, "data")
	args := []string{"--config.file=" + file, fmt.Sprint("--web.listen-address=127.0.0.1:", port)}
	p := launch(t, data, args...)
	base := p.ready(t)
	var text string
	missing := func() (names []string) {
		_, text, _ = get(base + "/metrics")
		for _, name := range strings.Fields(mixinMetrics + " " + libraryMetrics) {
			if !regexp.MustCompile(`(?m)^` + name + `[{ ]`).MatchString(text) {
				names = append(names, name)
			}
		}
		return names
	}
	for end := time.Now().Add(60 * time.Second); len(missing()) > 0 && time.Now().Before(end); {
		time.Sleep(100 * time.Millisecond)
	}
	require.Empty(t, missing())
	require.Regexp(t, `net_conntrack_listener_conn_accepted_total\{listener_name="http"\} [1-9]`, text)

	require.Equal(t, http.StatusNoContent, writeAt(t, base, "old", time.Now().Add(-30*time.Minute), 1))
	_ = missing()
	for _, name := range []string{"head_series", "head_chunks", "head_samples_appended_total"} {
		require.Positive(t, metricValue(t, text, "prometheus_tsdb_"+name), name)
	}
	require.InDelta(t, float64(time.Now().Add(-30*time.Minute).Unix()), metricValue(t, text, "prometheus_tsdb_lowest_timestamp_seconds"), 60)
	require.Regexp(t, `version="3\.\d+\.\d+\+deucalion\.`, text)

	_, stats, err := get(base + "/api/v1/status/tsdb")
	require.NoError(t, err)
	require.Regexp(t, `"chunkCount":[1-9]`, stats)

	// prometheus_tsdb_clean_start reports how the previous process exited.
	require.Equal(t, 1., metricValue(t, text, "prometheus_tsdb_clean_start"))
	require.NoError(t, p.cmd.Process.Kill())
	p.exitCode(t)
	p = launch(t, data, args...)
	p.ready(t)
	_ = missing()
	require.Equal(t, 0., metricValue(t, text, "prometheus_tsdb_clean_start"))
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
	require.Equal(t, 0, p.exitCode(t))
	launch(t, data, args...).ready(t)
	_ = missing()
	require.Equal(t, 1., metricValue(t, text, "prometheus_tsdb_clean_start"))
}

// The feature flag type-and-unit-labels applies to the remote write 2.0 receiver.
func TestTypeAndUnitLabelsOfRemoteWrite(t *testing.T) {
	p := launch(t, t.TempDir(), "--enable-feature=type-and-unit-labels")
	base := p.ready(t)
	body, err := (&writev2.Request{
		Symbols: []string{"", "__name__", "m", "bytes"},
		Timeseries: []writev2.TimeSeries{{
			LabelsRefs: []uint32{1, 2}, Metadata: writev2.Metadata{Type: writev2.Metadata_METRIC_TYPE_GAUGE, UnitRef: 3},
			Samples: []writev2.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}},
		}},
	}).Marshal()
	require.NoError(t, err)
	res, err := http.Post(base+"/api/v1/write", "application/x-protobuf;proto=io.prometheus.write.v2.Request", bytes.NewReader(snappy.Encode(nil, body)))
	require.NoError(t, err)
	defer res.Body.Close()
	require.Equal(t, http.StatusNoContent, res.StatusCode)
	_, text, err := get(base + "/api/v1/query?query=" + url.QueryEscape(`m{__type__="gauge",__unit__="bytes"}`))
	require.NoError(t, err)
	require.Contains(t, text, `"__name__":"m"`)
}
