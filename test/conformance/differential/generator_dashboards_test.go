// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"fmt"
)

// dashboard returns a query of a common shape that random nesting rarely produces. The operands are
// known to be positive and finite, so they can be aggregated in any order within a tolerance.
func (g generator) dashboard() expr {
	rate := func(metrics ...string) string {
		return fmt.Sprintf("%s(%s[%s])", oneOf(g.random, "rate", "rate", "increase", "irate"), oneOf(g.random, metrics...), oneOf(g.random, "2m", "5m", "5m", "20m"))
	}
	by := oneOf(g.random, "job", "group", "instance", "job, group")
	op := oneOf(g.random, "sum", "sum", "avg", "min", "max", "stddev", "stdvar")
	counter := rate("requests_total", "errors_total", "wide_total", "long_total")
	native := expr{rate("native", "native_float", "native_custom", "wide_native"), histograms}
	reordered := func(e expr) expr { return e.withIf(g.span > 0, roundingVaries) }
	return g.stepwise(oneOf(g.random,
		compose("sum by (%s) (%s) / sum by (%s) (%s)", by, rate("errors_total"), by, counter),
		compose("topk(3, sum by (%s) (%s))", by, counter),
		compose("histogram_quantile(0.9, sum by (le, %s) (%s))", by, rate("classic_bucket")).with(shuffled),
		compose("histogram_quantile(0.99, sum by (%s) (%s))", by, native),
		compose("histogram_sum(%s) / histogram_count(%s)", native, native),
		compose("%s by (%s) (%s)", oneOf(g.random, "sum", "avg"), by, native),
		reordered(compose("%s by (version) (%s * on (instance) group_left (version) build_info)", op, counter)),
		reordered(compose("%s by (%s) (%s %s)", op, by, counter, oneOf(g.random, "* 8", "> 0.5", "or ties", "unless ties == 1"))),
		reordered(compose("%s by (%s) (histogram_count(%s))", op, by, native)),
		reordered(compose("sum by (%s) (%s * 2)", by, rate("native", "wide_native")).with(histograms)),
	))
}
