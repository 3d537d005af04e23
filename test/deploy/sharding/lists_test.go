// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sharding_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const listedRules = `groups:
- name: first
  interval: 1s
  limit: 100
  rules:
  - {record: "jobs:sum", expr: sum(jobs_total), labels: {shard: own}}
  - {record: failing, expr: 'label_replace(vector(1), "a", "", "", "(")'}
  - alert: Busy
    expr: sum(jobs_total) > 0
    keep_firing_for: 2m
    labels: {severity: page}
    annotations: {summary: '{{ $value }} "jöbs" <\>', empty: ""}
- name: second
  interval: 2s
  rules:
  - {alert: Waiting, expr: vector(1), for: 1h}
  - {alert: Quiet, expr: up > 1}
- {name: empty, interval: 1s, rules: []}
`

const listedConfig = `global: {scrape_interval: 2s, external_labels: {shard: "0"}}
rule_files: [rules.yml]
scrape_configs:
- {job_name: up, file_sd_configs: [{files: [targets.yml]}]}
- {job_name: down, metrics_path: /missing, file_sd_configs: [{files: [targets.yml]}]}
- {job_name: dropped, file_sd_configs: [{files: [targets.yml]}], relabel_configs: [{action: drop, source_labels: [job]}]}
`

// prepareLists starts n targets with metadata and an exemplar. It returns a directory with
// targets.yml, rules.yml and prometheus.yml, and the exemplars' time in whole seconds.
func prepareLists(t *testing.T, n int) (dir string, at int64) {
	t.Helper()
	dir, at = t.TempDir(), time.Now().Unix()
	var list []byte
	for i := range n {
		s := fake.ServeTargets(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/metrics" {
				http.NotFound(w, r)
				return
			}
			w.Header().Set("Content-Type", "application/openmetrics-text")
			fmt.Fprintf(w, "# TYPE jobs counter\n# HELP jobs Jöbs.\njobs_total 1 # {trace_id=\"%d\"} 0.25 %d.125\n", i, at)
			fmt.Fprint(w, "# TYPE age_seconds gauge\n# UNIT age_seconds seconds\nage_seconds 1\n# EOF\n")
		})
		t.Cleanup(s.Close)
		list = fmt.Appendf(list, "- {targets: [%q], labels: {__meta_empty: ''}}\n", s.Listener.Addr())
	}
	for name, text := range map[string]string{"targets.yml": string(list), "rules.yml": listedRules, "prometheus.yml": listedConfig} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	return dir, at
}

// measuredFields matches the times and durations that differ between servers, unless they are zero.
var measuredFields = regexp.MustCompile(`"(lastEvaluation|lastScrape|activeAt)":"2[^"]*"|"(evaluationTime|lastScrapeDuration)":\d[\d.e-]+`)

func getList(ctx context.Context, c *client.Client, uri string) string {
	resp, err := c.Do(ctx, http.MethodGet, "/api/v1/"+uri, nil, nil)
	if err != nil {
		return err.Error()
	}
	return measuredFields.ReplaceAllString(string(resp.Body), "$1$2")
}

// awaitList waits until a list has n matches of pattern.
func awaitList(t *testing.T, c *client.Client, uri, pattern string, n int) {
	t.Helper()
	await(t, uri, func(ctx context.Context) error {
		list := getList(ctx, c, uri)
		found := len(regexp.MustCompile(pattern).FindAllString(list, -1))
		if found != n {
			return fmt.Errorf("want %d of %s, got %d in %.2000s", n, pattern, found, list)
		}
		return nil
	})
}

func startListQuery(t *testing.T, endpoints ...string) *client.Client {
	t.Helper()
	s := harness.PrepareProgram(t, harness.BuildThanos(t), func(addr string) []string { return local.ThanosQueryArgs(addr, "local", endpoints) })
	require.NoError(t, s.Start())
	return harness.Clients(t, []*local.Server{s})[0]
}

// startSidecar starts Prometheus and a Thanos sidecar, and returns the sidecar's gRPC address.
func startSidecar(t *testing.T, flags []string) string {
	t.Helper()
	data, endpoint := t.TempDir(), harness.FreeAddress(t)
	stock := harness.PrepareProgram(t, harness.BuildStock(t), func(addr string) []string {
		return append([]string{"--web.listen-address=" + addr, "--storage.tsdb.path=" + data}, flags...)
	})
	require.NoError(t, stock.Start())
	harness.WaitReady(t, stock)
	sidecar := harness.PrepareProgram(t, harness.BuildThanos(t), func(addr string) []string {
		return []string{"sidecar", "--prometheus.url=http://" + stock.Addr, "--tsdb.path=" + data, "--http-address=" + addr, "--grpc-address=" + endpoint}
	})
	require.NoError(t, sidecar.Start())
	return endpoint
}

// Thanos Query must list the same for a follower, for all nodes together, and for a sidecar.
func TestListsMatchSidecar(t *testing.T) {
	t.Parallel()
	const n = 4
	dir, at := prepareLists(t, n)
	flags := []string{"--config.file=" + filepath.Join(dir, "prometheus.yml"), "--enable-feature=exemplar-storage"}
	sidecar := startListQuery(t, startSidecar(t, flags))
	c := harness.New(t, flags...)
	follower := startListQuery(t, c.Followers(harness.Leader(t, c))[0].Addr)
	allNodes := startListQuery(t, c.Nodes[0].Addr, c.Nodes[1].Addr, c.Nodes[2].Addr)
	for _, list := range []struct {
		uri, pattern string
		count        int
	}{
		{"rules", `"health":"(ok|err)"`, 5},
		{"rules?type=record", `"query"`, 2},
		{"rules?type=alert&rule_group[]=second", `"query"`, 2},
		{"rules?rule_name[]=Busy&rule_name[]=Quiet", `"query"`, 2},
		{"rules?file[]=" + filepath.Join(dir, "rules.yml"), `"query"`, 5},
		{"rules?file[]=other", `"query"`, 0},
		{`rules?match[]={shard="0",severity="page"}`, `"query"`, 1},
		{"alerts", `"alertname"`, 2},
		{"targets", `"health":"(up|down)"`, 2 * n},
		{"targets?state=active", `"discoveredLabels"`, 2 * n},
		{"targets?state=dropped", `"discoveredLabels"`, n},
		{"metadata", `"help"`, 2},
		{"metadata?metric=age_seconds", `"help"`, 1},
		{"metadata?limit=0", `"help"`, 0},
		{"query_exemplars?query=jobs_total", `"trace_id"`, n},
		{`query_exemplars?query=rate(jobs_total{shard="0"}[1m])/up`, `"trace_id"`, n},
		{`query_exemplars?query=jobs_total{shard="1"}`, `"trace_id"`, 0},
		{fmt.Sprintf("query_exemplars?query=jobs_total&start=%d.125&end=%[1]d.125", at), `"trace_id"`, n},
		{fmt.Sprintf("query_exemplars?query=jobs_total&start=%d.126", at), `"trace_id"`, 0},
	} {
		awaitList(t, sidecar, list.uri, list.pattern, list.count)
		for _, query := range []*client.Client{follower, allNodes} {
			await(t, list.uri, func(ctx context.Context) error {
				want, got := getList(ctx, sidecar, list.uri), getList(ctx, query, list.uri)
				if got != want || !strings.Contains(got, `"status":"success"`) {
					return fmt.Errorf("want %s\ngot %s", want, got)
				}
				return nil
			})
		}
	}
}

// The example lists the entries of all shards, and warns if a shard is missing.
func TestExampleLists(t *testing.T) {
	t.Parallel()
	harness.Installed(t, "haproxy")
	lists, _ := prepareLists(t, targets)
	dir := t.TempDir()
	require.NoError(t, os.Rename(filepath.Join(lists, "targets.yml"), filepath.Join(dir, "targets.yml")))
	query, shards := startExample(t, harness.BuildThanos(t), dir)
	for i, s := range shards {
		file := filepath.Join(dir, fmt.Sprint("shard", i), "prometheus.yml")
		config := fmt.Appendf(nil, "%srule_files: [%q]\n", readFile(t, file), filepath.Join(lists, "rules.yml"))
		require.NoError(t, os.WriteFile(file, config, 0o644))
		for _, n := range s.nodes {
			require.NoError(t, syscall.Kill(n.pid, syscall.SIGHUP))
		}
	}
	for range 2 { // The second round runs without the first leader, and ends the quorum.
		awaitList(t, query, "targets", `"health":"up"`, targets)
		awaitList(t, query, "rules", `"name":"Busy"`, len(shards))
		awaitList(t, query, "alerts", `"alertname":"Busy"`, len(shards))
		awaitList(t, query, "metadata", `"help":"Jöbs."`, 1)
		shards[1].killLeader(t)
	}
	for _, uri := range []string{"targets", "rules", "alerts", "metadata", "query_exemplars?query=up"} {
		awaitList(t, query, uri, `"warnings"`, 1)
	}
	awaitList(t, query, `rules?match[]={shard="0"}`, `"alertname":"Busy"`, 1)
}
