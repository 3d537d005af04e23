// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package history

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// query is a request to the Prometheus HTTP API.
type query struct {
	name, path string
	params     url.Values
}

// queries returns typical dashboard queries. The range queries use the step of a Grafana panel with
// 1000 points, and Grafana's $__rate_interval, so that no sample is skipped.
func queries(o Options, end time.Time) (out []query) {
	for _, of := range []struct{ name, expr string }{
		{"sum of 200 series", `sum by (mode) (requests_3_total)`},
		{"rates of 4 series", `rate(requests_3_total{instance="10.0.0.7:9100"}[$__rate_interval])`},
		{"rates of 200 series", `sum by (mode) (rate(requests_3_total[$__rate_interval]))`},
	} {
		for _, x := range []struct {
			name         string
			length, step time.Duration
		}{{"1 day", day, time.Minute}, {"30 days", 30 * day, 30 * time.Minute}, {"1 year", year, 6 * time.Hour}} {
			over := max(x.step+o.Interval, 4*o.Interval)
			out = append(out, query{x.name + ", " + of.name, "/api/v1/query_range", url.Values{
				"query": {strings.ReplaceAll(of.expr, "$__rate_interval", over.String())}, "step": {fmt.Sprint(x.step.Seconds())},
				"start": {fmt.Sprint(end.Add(-x.length).Unix())}, "end": {fmt.Sprint(end.Unix() - 1)},
			}})
		}
	}
	return append(out, query{"1 year, label values", "/api/v1/label/instance/values", url.Values{
		"match[]": {"requests_3_total"}, "start": {fmt.Sprint(end.Add(-year).Unix())}, "end": {fmt.Sprint(end.Unix() - 1)},
	}})
}

// run sends the query to s and returns the latency and the result. The result omits series labels,
// because Thanos adds external labels.
func (q query) run(ctx context.Context, s *local.Server) (took time.Duration, result string, err error) {
	c := s.Client()
	defer c.Close()
	start := time.Now()
	resp, err := c.Get(ctx, q.path, bench.Uncached(q.params))
	if took = time.Since(start); err != nil {
		return took, "", err
	}
	var response struct{ Data json.RawMessage }
	var graph struct {
		Result []struct{ Values json.RawMessage }
	}
	if err := json.Unmarshal(resp.Body, &response); err != nil {
		return took, "", err
	}
	if json.Unmarshal(response.Data, &graph) != nil {
		return took, string(response.Data), nil
	}
	var lines []string
	for _, r := range graph.Result {
		lines = append(lines, string(r.Values))
	}
	slices.Sort(lines)
	return took, fmt.Sprint(lines), nil
}
