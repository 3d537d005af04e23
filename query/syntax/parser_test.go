// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package syntax_test

import (
	"runtime/debug"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/promql/parser"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/query/syntax"
)

// Deeply nested expressions must be rejected before anything walks them recursively, which would
// crash the process.
func TestDeepExpressionsAreRejected(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(600 << 20)) // allows 9600 levels
	p := syntax.NewParser(parser.Options{})
	const n = 3_000_000
	for name, text := range map[string]string{
		"open":     strings.Repeat("(", n),
		"closed":   strings.Repeat("(", n) + "1" + strings.Repeat(")", n),
		"negative": strings.Repeat("-", n) + "a",
		"sum":      "1" + strings.Repeat("+1", n),
		"powers":   "1" + strings.Repeat("^1", n),
		"calls":    strings.Repeat("abs(", n) + "a" + strings.Repeat(")", n),
		"mixed":    strings.Repeat("(1+1+1+", 5000) + "1" + strings.Repeat(")", 5000),
		"behind":   strings.Repeat("(1+", 5000) + "1" + strings.Repeat(")+1", 5000),
	} {
		t.Run(name, func(t *testing.T) {
			_, err := p.ParseExpr(text)
			require.ErrorContains(t, err, "nests too deeply")
			_, err = p.ParseMetricSelector(text)
			require.ErrorContains(t, err, "nests too deeply")
			_, err = p.ParseMetricSelectors([]string{"a", text})
			require.ErrorContains(t, err, "nests too deeply")
		})
	}
}

// Generated queries can have many terms that are not nested. They must be accepted.
func TestLongExpressionsAreParsed(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(600 << 20))
	p := syntax.NewParser(parser.Options{})
	for _, text := range []string{
		"a" + strings.Repeat(` or (sum by (job) (rate(a{job="x-y-z"}[5m])) > 1)`, 3000),
		`a{job=~"` + strings.Repeat("some-job|", 100_000) + `"}`,
	} {
		_, err := p.ParseExpr(text)
		require.NoError(t, err)
	}
}

// Compiling a regular expression needs hundreds of bytes per byte of input, so its length is
// limited.
func TestLongRegexpsAreRejected(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(600 << 20)) // allows 300 KiB
	p := syntax.NewParser(parser.Options{})
	long := strings.Repeat("a.", 200_000)
	for _, text := range []string{`a{b=~"` + long + `"}`, `a{b!~"` + long + `"}`, `label_replace(a, "b", "$1", "c", "` + long + `")`} {
		_, err := p.ParseExpr(text)
		require.ErrorContains(t, err, "a regular expression of 400000 bytes is too long for the memory of this node: more than 307200 bytes")
	}
	require.Error(t, syntax.CheckRegexp(long))
	require.NoError(t, syntax.CheckRegexp(long[:300_000]))
	_, err := p.ParseExpr(`a{b="` + long + `"}`)
	require.NoError(t, err)
}

func TestWideExpressionsAreRejected(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(400 << 20))
	_, err := syntax.NewParser(parser.Options{}).ParseExpr("sum by (" + strings.Repeat("a,", 200_000) + ") (a)")
	require.ErrorContains(t, err, "too large for the memory of this node")
}
