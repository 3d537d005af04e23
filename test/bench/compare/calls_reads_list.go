// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
)

// expandMetrics replaces the abbreviations of metric names in the lists below.
var expandMetrics = strings.NewReplacer("$R", "http_requests_total", "$M", "memory_bytes", "$B", "http_duration_seconds_bucket").Replace

var floatQueries = []string{
	`sum by (job) (rate($R[5m]))`, `sum by (job) (increase($R[1h]))`, `sum(irate($R[5m]))`,
	`$M{job="job-1"}`, `rate($R{instance="host-7"}[5m])`,
	`quantile by (job) (0.9, $M)`, `stddev by (job) ($M)`, `count_values("v", round($M / 4e6))`,
	`topk(5, $M)`, `limitk(5, $M)`, `group by (container) ($M)`,
	`sum(quantile_over_time(0.9, $M[30m]))`, `sum(avg_over_time($M[1h]))`, `max(max_over_time($M[3h]))`,
	`sum(stddev_over_time($M[30m]))`, `sum(mad_over_time($M[10m]))`,
	`sum(predict_linear($M[1h], 3600))`, `sum(deriv($M[15m]))`, `sum(changes($M[30m]))`, `sum(resets($R[30m]))`,
	`sum(delta($M[15m]))`, `sum(double_exponential_smoothing($M[15m], 0.5, 0.5))`,
	`absent($M)`, `absent_over_time($R[10m])`, `count(present_over_time($M[10m]))`, `max(time() - timestamp($M))`,
	`max_over_time(sum by (job) (rate($R[5m]))[1h:1m])`, `sum(max_over_time(rate($R[5m])[30m:1m]))`,
	`sum($M) / sum($M offset 1h)`, `sum(rate($R[5m]) / rate($R[5m] @ start()))`,
	`sum by (pod) ($M) and topk(5, sum by (pod) (avg_over_time($M[1h] @ end())))`,
	`sum by (app) (label_replace($M, "app", "$1", "pod", "(.*)-.*"))`, `count by (x) (label_join($M, "x", "-", "job", "container"))`,
	`sum by (zone) (rate($R[5m]) * on (instance) group_left (zone) target_info)`, `sum by (zone) (info(rate($R[5m])))`,
	`count($M > 8e6 or $M < 1e6)`, `count($M unless on (instance) target_info{zone='z1'})`,
	`sum($M / scalar(sum($M)))`, `sum(clamp_max(ln($M + 1), 15))`, `sum($M) and on () hour() >= 0`,
	`histogram_quantile(0.99, sum by (le, path) (rate($B[5m])))`, `avg(histogram_quantile(0.99, rate($B[5m])))`,
	`histogram_fraction(0, 0.1, sum by (le) (rate($B[5m])))`,
	`sort_desc(sum by (instance) ($M))`, `count by (__name__) ({__name__=~".+"})`,
	`sum($M{pod=~".*7.*"})`, `sum($M{instance=~"` + everyThirdHost() + `"})`,
}

func everyThirdHost() string {
	var hosts []string
	for i := 0; i < 200; i += 3 {
		hosts = append(hosts, fmt.Sprint("host-", i))
	}
	return strings.Join(hosts, "|")
}

var instantOnlyQueries = []string{`1+1`, `$M{instance="host-3",container="c1"}`, `$M{job="job-1"}[1h]`}

var histogramQueries = []string{
	`sum(rate(%s[5m]))`, `histogram_count(rate(%s[5m]))`, `sum(increase(%s[1h]))`, `resets(%s[1h])`,
	`histogram_quantile(0.9, rate(%s[5m]))`, `histogram_quantile(0.9, sum(rate(%s[5m])))`,
	`histogram_quantile(0.9, sum(increase(%s[1h])))`,
}

// labelCalls are like those of Grafana's variables and metric picker. Each gauge has its own pod.
var labelCalls = []struct{ path, match string }{
	{"labels", ""},
	{"labels", `$R`},
	{"labels", `{job=~".+"}`},
	{"label/__name__/values", ""},
	{"label/__name__/values", `{__name__=~".*http.*"}`},
	{"label/instance/values", `$R{job="job-1"}`},
	{"label/pod/values", ""},
	{"label/pod/values", `{job=~"job-[12]"}`},
	{"series", `$R`},
	{"series", `{instance="host-3"}`},
	{"series", `{job=~".+"}`},
}

// groups returns all reads. The groups that add samples come last, so they affect no others.
func (d *readData) groups() []readGroup {
	var histograms []string
	for _, q := range histogramQueries {
		histograms = append(histograms, fmt.Sprintf(q, "ordered"), fmt.Sprintf(q, "late"))
	}
	others := []read{federation(`{job=~".+"}`), federation(`{instance="host-3"}`)}
	others = append(others, d.remoteRead("samples", prompb.ReadRequest_SAMPLES), d.remoteRead("chunks", prompb.ReadRequest_STREAMED_XOR_CHUNKS))
	for _, path := range []string{"status/tsdb", "status/runtimeinfo", "status/buildinfo", "metadata", "rules", "targets"} {
		others = append(others, fixedRead("/api/v1/"+path, request{path: "/api/v1/" + path}))
	}
	others = append(others, fixedRead("/metrics", request{path: "/metrics"}), fixedRead("/-/ready", request{path: "/-/ready"}))
	return []readGroup{
		{name: "Range queries", reads: values(floatQueries, d.rangeQuery)},
		{name: "Instant queries", reads: values(slices.Concat(floatQueries, instantOnlyQueries), d.instantQuery)},
		{name: "Labels and series", reads: d.labelReads()},
		{name: "The Cardinality page", reads: values([]string{`{}`, `{job="job-1"}`, `$M{job="job-1"}`}, cardinality)},
		{name: "Exports", reads: slices.Concat(exports(`$M`), exports(`$M{instance="host-3",container="c1"}`))},
		{name: "Range queries of native histograms", reads: values(histograms, d.rangeQuery), prepare: d.writeLate},
		{name: "Status, federation, remote read, `/metrics`", reads: others, prepare: d.writeFresh},
	}
}

func fixedRead(name string, r request) read {
	return read{name: name, send: func(ctx context.Context, p *product, _ int) ([]byte, error) { return r.send(ctx, p.clients[0]) }}
}

// rangeQuery covers the newer half of the data with up to 240 steps. Each call has another step.
func (d *readData) rangeQuery(expr string) read {
	step := int(max(45*time.Second, d.span/2/240).Seconds())
	return query("range", expr, func(k int) string {
		return fmt.Sprintf("/api/v1/query_range?start=%d&end=%d&step=%d", d.end.Add(-d.span/2).Unix(), d.end.Unix(), step+k)
	})
}

func (d *readData) instantQuery(expr string) read {
	return query("instant", expr, func(k int) string { return fmt.Sprint("/api/v1/query?time=", d.end.Unix()-int64(k)) })
}

func query(kind, expr string, path func(k int) string) read {
	expr = expandMetrics(expr)
	r := read{name: kind + " " + expr, send: func(ctx context.Context, p *product, k int) ([]byte, error) {
		return request{path: path(k) + "&query=" + url.QueryEscape(expr)}.send(ctx, p.clients[0])
	}}
	// Which series these operators choose depends on the order in which Prometheus has created them.
	if !strings.Contains(expr, "topk") && !strings.Contains(expr, "limitk") {
		r.check = panelRequest{path: kind}.check
	}
	return r
}

// labelReads has each call for all samples, and for short ranges. Those cover only a part of a
// memtable or a block, so a node has to check each value.
func (d *readData) labelReads() (all []read) {
	const short = 15 * time.Minute
	between := func(start, end time.Time) string { return fmt.Sprintf("start=%d&end=%d", start.Unix(), end.Unix()) }
	start := d.end.Add(-d.span)
	for _, call := range labelCalls {
		path, match := "/api/v1/"+call.path, expandMetrics(call.match)
		for _, variant := range []struct{ name, params string }{
			{"", between(start, d.end)},
			{", limit", between(start, d.end) + "&limit=100"},
			{", recent", between(d.end.Add(-short), d.end)},
			{", old", between(start.Add(short), start.Add(2*short))},
		} {
			if match != "" {
				variant.params += "&match[]=" + url.QueryEscape(match)
			}
			all = append(all, fixedRead(strings.TrimSpace(path+" "+match)+variant.name, request{path: path + "?" + variant.params}))
		}
	}
	return all
}

// cardinality returns a call of the Cardinality page. The peers' calls of that name do other work.
func cardinality(match string) read {
	match = expandMetrics(match)
	r := request{path: "/api/v1/status/tsdb?focusLabel=job&limit=20&match[]=" + url.QueryEscape(match)}
	return read{name: "/api/v1/status/tsdb " + match, send: func(ctx context.Context, p *product, _ int) ([]byte, error) {
		if !p.isCluster() {
			return nil, errors.ErrUnsupported
		}
		return r.send(ctx, p.clients[0])
	}}
}

// exports returns the export by the API and by the command. VictoriaMetrics has only the former.
func exports(match string) []read {
	match = expandMetrics(match)
	byAPI := func(ctx context.Context, p *product, _ int) ([]byte, error) {
		if p.index == stockIndex {
			return nil, errors.ErrUnsupported
		}
		return request{path: "/api/v1/export?match[]=" + url.QueryEscape(match)}.send(ctx, p.clients[0])
	}
	byCommand := func(ctx context.Context, p *product, k int) ([]byte, error) {
		if p.isCluster() {
			return nil, p.command(ctx, "export", "--match="+match)
		}
		return byAPI(ctx, p, k)
	}
	return []read{{name: "/api/v1/export " + match, send: byAPI}, {name: "deucalion export " + match, send: byCommand}}
}

func federation(match string) read {
	r := fixedRead("/federate "+match, request{path: "/federate?match[]=" + url.QueryEscape(match)})
	r.check = func(ours, stock []byte) error {
		sorted := func(body []byte) []string { return slices.Sorted(strings.Lines(string(body))) }
		if !bytes.Contains(stock, []byte("memory_bytes{")) || !slices.Equal(sorted(ours), sorted(stock)) {
			return fmt.Errorf("%w, or is empty:\n%.500s\n%.500s", errResponse, ours, stock)
		}
		return nil
	}
	return r
}

// remoteRead reads the last hour of the gauges.
func (d *readData) remoteRead(name string, response prompb.ReadRequest_ResponseType) read {
	body, _ := (&prompb.ReadRequest{ // Marshaling cannot fail.
		AcceptedResponseTypes: []prompb.ReadRequest_ResponseType{response},
		Queries: []*prompb.Query{{
			StartTimestampMs: d.end.Add(-time.Hour).UnixMilli(), EndTimestampMs: d.end.UnixMilli(),
			Matchers: []*prompb.LabelMatcher{{Name: "__name__", Value: "memory_bytes"}},
		}},
	}).Marshal()
	return fixedRead("remote read, "+name, request{"/api/v1/read", snappy.Encode(nil, body), protobufType, "snappy"})
}
