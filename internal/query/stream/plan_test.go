// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package stream

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/stretchr/testify/require"
)

// TestStreamMatchesEngine in package storage compares the results. It would also pass if every
// query were left to the engine, which this test rules out.
func TestWhichPartsAreCompiled(t *testing.T) {
	const whole = "the whole expression"
	for text, want := range map[string]string{
		`a offset 1h`: whole,
		`sum by (x) (rate(a[5m])) / on (x) group_left (y) max(b) * 100`: whole,
		`1 - avg without (x) (irate(a[5m]))`:                            whole,
		`count(a == 1) + sum(0 < bool changes(b[1h]))`:                  whole,
		`histogram_quantile(0.9, sum by (le) (rate(a[5m])))`:            `histogram_quantile(0.9, )`,
		`topk(3, max_over_time(a[5m])) > b`:                             `topk(3, ) > b`,
		`count(a) or deriv(b[5m]) or count(c)`:                          ` or deriv(b[5m]) or `,
		`absent(a{x="1"})`:                                              "",
		`timestamp(sum(a))`:                                             "",
		`rate(a[5m] @ 100)`:                                             "",
		`max_over_time(sum(a)[1h:1m])`:                                  "",
		`quantile_over_time(0.5, a[5m])`:                                "",
	} {
		expr, err := parser.NewParser(parser.Options{}).ParseExpr(text)
		require.NoError(t, err)
		s := &parser.EvalStmt{Start: time.Unix(0, 0), End: time.Unix(600, 0), Interval: time.Minute, LookbackDelta: 5 * time.Minute}
		s.Expr, err = promql.PreprocessExpr(expr, s.Start, s.End, s.Interval)
		require.NoError(t, err)
		got := ""
		if p := Compile(s, nil); p != nil && p.IsWhole() {
			got = whole
		} else if p != nil {
			p.Start(t.Context(), s.Start, s.End, 1000).Rewrite(s)
			got = s.Expr.String()
		}
		require.Equal(t, want, got, text)
	}
}
