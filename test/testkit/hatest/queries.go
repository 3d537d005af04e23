// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hatest

import (
	"math"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
)

// Query is an expression with one result, and the amount by which two healthy replicas may differ.
type Query struct {
	Expr      string
	Tolerance float64
}

// Queries have the same results on all replicas, as long as one of them scrapes the target.
var Queries = []Query{
	{`rate(requests_total[5m])`, 7},
	{`resets(requests_total[10m]) + resets(latency_count[10m]) + resets(native[10m])`, 0},
	{`histogram_quantile(0.99, rate(latency_bucket[2m]))`, 1e-6},
	{`rate(latency_bucket{le="0.1"}[2m]) / ignoring(le) rate(latency_count[2m])`, 1e-6},
	{`rate(rpc_sum[2m]) / rate(rpc_count[2m])`, 1e-6},
	{`histogram_quantile(0.5, rate(native[2m]))`, 1e-6},
	{`histogram_count(rate(native[5m]))`, 7},
	{`count_over_time(temperature[10m])`, 1},
	{`quantile_over_time(0.5, sum(pod_info)[2m:10s])`, 0},
	// A server's own counter may have gaps, but never jumps.
	{`count(rate(own_total[5m]) > 101 or resets(own_total[5m]) > 0) or vector(0)`, 0},
}

// HealthQueries also have the same results, provided that any replica may yield to another.
var HealthQueries = []Query{
	{`min_over_time(up[5m])`, 0},
	{`min_over_time(job:requests:increase1h[5m])`, 0},
	{`sum(temperature) > bool 0`, 0},
}

// RequireSameResults runs range queries on both queryables, and fails if any step differs.
func RequireSameResults(t testing.TB, want, got storage.Queryable, r Range, queries []Query) {
	t.Helper()
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1e7, Timeout: time.Minute, Parser: parser.NewParser(parser.Options{})})
	run := func(q storage.Queryable, expr string) map[int64]float64 {
		query, err := engine.NewRangeQuery(t.Context(), q, nil, expr, time.UnixMilli(r.From), time.UnixMilli(r.To), 37*time.Second)
		require.NoError(t, err)
		defer query.Close()
		m, err := query.Exec(t.Context()).Matrix()
		require.NoError(t, err, expr)
		require.Len(t, m, 1, expr)
		values := map[int64]float64{}
		for _, p := range m[0].Floats {
			values[p.T] = p.F
		}
		return values
	}
	for _, q := range queries {
		wanted, values := run(want, q.Expr), run(got, q.Expr)
		for at := r.From; at <= r.To; at += 37 * Second {
			w, wok := wanted[at]
			v, ok := values[at]
			require.True(t, wok && ok && math.Abs(v-w) <= q.Tolerance, "%s at %d is %v (present: %t) instead of %v", q.Expr, at, v, ok, w)
		}
	}
}
