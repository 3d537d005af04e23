// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// Random queries rarely give a function wide windows that overlap, or a join with changing info series.
func TestStreamedFunctions(t *testing.T) {
	testseed.Run(t, func(t *testing.T, seed uint64) {
		r := newRandom(seed, 0)
		store := loadStore(t, r, generateSeries(r, 1))
		check := func(e expr, span, step int64) {
			start := dataStart + r.Int64N(dataSpan-span)
			q := request{expr: e, start: start, end: start + span, step: step, cpus: oneOf(r, cpuCounts...)}
			got := askOurs(t, store, q)
			failIf(t, compare(q, askStock(t, store, q), got), q, got, "our store")
			if got.err == nil {
				require.Equal(t, query.Streamed, got.method, e.text)
			}
		}
		for _, metric := range []string{"requests_total", "errors_total", "gauge", "ties", "special", `long_total{instance="i0"}`} {
			for _, call := range []string{
				"sum_over_time(%s)", "avg_over_time(%s)", "min_over_time(%s)", "max_over_time(%s)", "changes(%s)", "resets(%s)",
				"delta(%s)", "idelta(%s)", "deriv(%s)", "predict_linear(%s, 3600)", "stddev_over_time(%s)", "stdvar_over_time(%s)",
				"quantile_over_time(0.9, %s)", "quantile_over_time(1, %s)", "mad_over_time(%s)", "absent_over_time(%s)",
				"double_exponential_smoothing(%s, 0.3, 0.1)",
			} {
				window := compose("%s[%s]", metric, oneOf(r, "2m", "7m", "20m"))
				check(compose(call, window), 2*hour, oneOf(r, 15*second, 47*second, 3*minute))
				check(compose(call, window), 0, 0)
			}
			for _, text := range []string{
				"info(%s)", `info(%s, {version="2"})`, `info(%s, {__name__="build_info"})`, `info(%s, {__name__=~".+_info"})`,
				`count_values by (job) ("v", sgn(%s))`, "quantile by (job) (0.3, %s)", "limitk by (job) (2, %s)",
				"time() - timestamp(%s)", "absent(%s > 1)", "%[1]s / scalar(max(%[1]s))", "%[1]s - %[1]s @ start()",
			} {
				check(compose(text, metric).with(shuffled), 3*hour, minute)
				check(compose(text, metric).with(shuffled), 0, 0)
			}
		}
	})
}
