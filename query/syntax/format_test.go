// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package syntax_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/promql/parser"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/query/syntax"
)

// randomVector returns an expression of at most the given depth, with lines around the length at
// which Prometheus splits them.
func randomVector(rng *rand.Rand, depth int) string {
	if depth == 0 || rng.IntN(8) == 0 {
		modifiers := []string{"", " offset 5m", " @ 100", `{"a.b"=~'x|y'}`}
		return strings.Repeat("m", 1+rng.IntN(1<<rng.IntN(8))) + modifiers[rng.IntN(len(modifiers))]
	}
	forms := []string{
		"(%s)", "-%s", "+(%s)", "%s or %s", "%s > bool on (a) group_left (b) %s", "%s ^ 2", "1 - %s", "sum by (a) (%s)",
		"topk(scalar(%s), %s)", `count_values without (a) ("v", %s)`, `label_replace(%s, "a", "$1", "b", "(.*)")`,
		"rate((%s)[5m:] offset 1m)", "max_over_time(abs(%s)[1h:5m] @ end())", "rate(m[5m] offset 1h) * %s", "time() + %s",
	}
	form := forms[rng.IntN(len(forms))]
	var args []any
	for range strings.Count(form, "%s") {
		args = append(args, randomVector(rng, depth-1))
	}
	return fmt.Sprintf(form, args...)
}

func TestFormatEqualsPrometheus(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 3000 {
		text := randomVector(rng, 6)
		expr, err := parser.NewParser(parser.Options{}).ParseExpr(text)
		require.NoError(t, err, text)
		got, err := syntax.Format(expr)
		require.NoError(t, err)
		require.Equal(t, expr.Pretty(0), got, text)
	}
}

// Prometheus needs minutes for the first expression.
func TestFormatOfManyTerms(t *testing.T) {
	format := func(terms int) (string, error) {
		expr, err := parser.NewParser(parser.Options{}).ParseExpr("up" + strings.Repeat(` or up{job="a"}`, terms))
		require.NoError(t, err)
		return syntax.Format(expr)
	}
	text, err := format(2800)
	require.NoError(t, err)
	require.Equal(t, 2800, strings.Count(text, `up{job="a"}`))
	_, err = format(3000)
	require.ErrorContains(t, err, "the limit of 16 MiB")
}
