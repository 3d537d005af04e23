// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package rules_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/monitor/rules/backfill"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const hourlyRules = `groups:
- name: second
  interval: 1h
  rules:
  - {record: "hours:count", expr: "(last_over_time(hours:count[2h]) or hours:one * 0) + hours:one"}
  - {alert: A, expr: up}
- name: first
  interval: 1h
  rules: [{record: "hours:one", expr: vector(1)}]
`

// failFrom returns the URL of a proxy for n that rejects the slices from the given time on.
func failFrom(t *testing.T, n *local.Server, from time.Time) string {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Addr})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		form, _ := url.ParseQuery(string(body))
		if form.Get("start") >= client.Seconds(from.UnixMilli()) {
			http.Error(w, "broken proxy", http.StatusInternalServerError)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

// The range reaches from the bucket into the local retention.
func TestBackfill(t *testing.T) {
	const day = 24 * time.Hour
	dir := t.TempDir()
	t.Setenv("XDG_CACHE_HOME", dir)
	c := harness.New(t, enableAPI, "--storage.tsdb.retention.time=5d", "--objstore.retention=30d",
		"--config.file="+writeFile(t, dir, "prometheus.yml", "global: {external_labels: {cluster: a}}"),
		"--objstore.config-file="+writeFile(t, dir, "bucket.yml", "{type: FILESYSTEM, config: {directory: "+t.TempDir()+"}}"))
	leader := harness.Leader(t, c)
	others := c.Followers(leader)
	clients := harness.Clients(t, others)
	harness.Await(t, deadline, "the retention", func(ctx context.Context) error {
		now := []prompb.TimeSeries{{Labels: client.Labels("__name__", "now"), Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli()}}}}
		if err := clients[0].Write(ctx, now); err != nil {
			return err
		}
		for _, n := range c.Nodes { // A reload makes the leader update the cutoff at once.
			require.NoError(t, n.Reload())
		}
		var status struct{ Retention struct{ Cutoff int64 } }
		if err := clients[0].Data(ctx, "/api/v1/admin/tsdb/partitions", nil, &status); err != nil || status.Retention.Cutoff <= 0 {
			return fmt.Errorf("no cutoff yet (error: %v)", err)
		}
		return nil
	})
	end := time.Now().Truncate(2 * day).Add(-2 * day)
	start, file := end.Add(-8*day), writeFile(t, dir, "rules.yml", hourlyRules)
	run := func(code int, address string, args ...string) string {
		t.Helper()
		times := []string{"rules", "backfill", "--url=" + address, fmt.Sprint("--start=", start.Unix()), fmt.Sprint("--end=", end.Unix()-1)}
		return deucalion(t, code, append(times, args...)...)
	}

	require.Contains(t, run(1, failFrom(t, leader, start.Add(6*day)), file), "to resume, repeat the command")
	require.NoError(t, leader.Kill())
	out := run(0, others[0].Addr, file, "-o", "json")
	require.Contains(t, out, "resuming")
	var report backfill.Report
	require.NoError(t, json.Unmarshal([]byte(out[strings.Index(out, "{\n"):]), &report))
	require.LessOrEqual(t, report.Rules[0].Written+report.Rules[0].Existing, int64(4*24), "only the first slice may be repeated")
	require.Contains(t, report.Warnings[0], "skipped 1 alerting rule")
	require.Contains(t, deucalion(t, 0, "bucket", "ls", "--url="+others[0].Addr), start.UTC().Format(time.DateOnly))

	// A delete in the finished part of an interrupted backfill invalidates its position.
	run(1, failFrom(t, others[0], start.Add(6*day)), file)
	deleted := fmt.Sprint(start.Add(5 * day).Unix())
	deucalion(t, 0, "delete-series", "--url="+others[0].Addr, "--yes", "--allow-all", "--start="+deleted, "--end="+deleted, "--match=hours:one")
	require.NotContains(t, run(0, others[1].Addr, file), "resuming")

	t.Setenv("XDG_CACHE_HOME", "")
	t.Setenv("HOME", "")
	mustCall(t, 202, others[0], "POST", "{name: g, interval: 1h, rules: [{record: 'hours:one', expr: vector(2)}]}", "stored")
	require.Regexp(t, `hours:one +0 +192 +0 +0\n`, run(1, others[1].Addr, "--group=g"))
	for _, cl := range clients {
		for metric, sum := range map[string]float64{"hours:one": 192, "hours:count": 192 * 193 / 2} {
			expr := fmt.Sprintf("sum_over_time(%s[20d] @ %d)", metric, end.Unix())
			harness.Await(t, deadline, expr, func(ctx context.Context) error { return cl.Expect(ctx, expr, sum) })
		}
	}

	backfillHistogram(t, others[0], leader)
	rejectBadBackfills(t, others[0], file)
}

// backfillHistogram records a native histogram, and a stale marker once it has left the range.
func backfillHistogram(t *testing.T, n, down *local.Server) {
	cl, at := harness.Clients(t, []*local.Server{n})[0], time.Now().Unix()-30
	h := prompb.FromIntHistogram(at*1000, &histogram.Histogram{Count: 3, ZeroCount: 3})
	harness.Await(t, deadline, "the write", func(ctx context.Context) error {
		return cl.Write(ctx, []prompb.TimeSeries{{Labels: client.Labels("__name__", "h"), Histograms: []prompb.Histogram{h}}})
	})
	file := writeFile(t, t.TempDir(), "h.yml", "groups: ["+group("g", "h2", "2 * last_over_time(h[5s])")+"]")
	out := deucalion(t, 0, "rules", "backfill", "--url="+n.Addr, fmt.Sprint("--start=", at), file)
	if !strings.Contains(out, "will retry") { // A retry may have nothing left to import.
		require.Contains(t, out, "node "+down.Name+" is down")
	}
	expr := fmt.Sprintf("histogram_count(h2 @ %d) unless h2 @ %d", at+4, at+5)
	harness.Await(t, deadline, expr, func(ctx context.Context) error { return cl.Expect(ctx, expr, 6) })
}

func rejectBadBackfills(t *testing.T, n *local.Server, file string) {
	rule := func(text string) string {
		return writeFile(t, t.TempDir(), "bad.yml", "groups: [{name: g, interval: 1h, limit: 1, rules: [{"+text+"}]}]")
	}
	require.Contains(t, deucalion(t, 2, "rules", "backfill", "--url="+n.Addr, "--start=last year", file), `invalid time "last year"`)
	for want, args := range map[string][]string{
		"the start is after the end":   {"--start=1d", "--end=2d", file},
		"older than the retention":     {"--start=2y", "--end=1y", file},
		`has no rule group "typo"`:     {"--start=1d", "--group=typo"},
		`bad.yml: group "g": line 1`:   {"--start=1d", rule("record: r, expr: sum(")},
		"returns a range vector":       {"--start=1d", rule("record: r, expr: 'up[1m]'")},
		"no recording rules":           {"--start=1d", rule("alert: A, expr: up")},
		"exceeded limit of 1 with 2 s": {"--start=1d", rule(`record: r, expr: 'vector(1) or absent(x{a="b"})'`)},
	} {
		require.Contains(t, deucalion(t, 1, append([]string{"rules", "backfill", "--url=" + n.Addr}, args...)...), want)
	}
}
