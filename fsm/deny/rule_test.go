// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package deny

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/grafana/regexp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/querystats"
)

// stored returns a rule as a node loads it from data.
func stored(tb testing.TB, data []byte) Compiled {
	rule, err := decodeRule(data)
	require.NoError(tb, err)
	compiled, err := rule.Compile()
	require.NoError(tb, err)
	return compiled
}

// withoutNewFields returns a record as the previous release decodes it.
func withoutNewFields(t *testing.T, data []byte) []byte {
	var old struct {
		Pattern string `json:"pattern"`
	}
	require.NoError(t, json.Unmarshal(data, &old))
	data, err := json.Marshal(old)
	require.NoError(t, err)
	return data
}

func requireEffect(t *testing.T, rule Compiled, refused, answered []string) {
	t.Helper()
	for _, query := range refused {
		assert.True(t, rule.MatchesQuery("/api/v1/query", query, ""), "%q must be refused", query)
	}
	for _, query := range answered {
		assert.False(t, rule.MatchesQuery("/api/v1/query", query, ""), "%q must be answered", query)
	}
}

func TestEffectIsTheSameInBothReleases(t *testing.T) {
	for _, c := range []struct {
		target            Target
		refused, answered []string
	}{{
		target: Target{Query: `sum by (job) (rate(x{a="b c"}[5m]))`},
		refused: []string{
			`sum by(job)(rate(x{a="b c"}[5m]))`,
			"\n sum by (job) ( # per job\r\n\trate(x{\n a = \"b c\",\n}[ 5m ])\n) # end",
			`sum(rate(x{a="b c"}[5m])) by (job)`,
		},
		answered: []string{
			`sum by (job) (rate(x{a="bc"}[5m]))`,
			`sum by (job) (rate(x{a="b  c"}[5m]))`,
			`sum by (job) (rate(x{a="b c"}[5m])) > 1`,
			`max(sum by (job) (rate(x{a="b c"}[5m])))`,
			`sum(rate(x{a="b c"}[5m]))`,
		},
	}, {
		target:   Target{Query: `topk(3, sum(x) without (sum)) by (a) / count(y{b="#",})`},
		refused:  []string{`topk by (a) (3, sum without (sum) (x)) / count(y{b="#"})`},
		answered: []string{`topk without (sum) (3, sum by (a) (x)) / count(y{b="#"})`},
	}, {
		target:   Target{Query: `{__name__=~".+"}`},
		refused:  []string{`{__name__=~".+"}`},
		answered: []string{`{__name__=~"a"}`, `count({__name__=~".+"})`},
	}, {
		target:   Target{Query: "a or b"},
		refused:  []string{"a\nor#\nb"},
		answered: []string{"aorb", "a # or b", "a #\r+ 1\nor b", "# a or b\nc"},
	}, {
		target:   Target{Query: "http.größe[1h:5m]"},
		refused:  []string{"http.größe [1h : 5m]"},
		answered: []string{"http_größe[1h:5m]", "http.grösse[1h:5m]"},
	}, {
		target:   Target{Pattern: `a{job=~"x|y"}`},
		refused:  []string{`a{job=~"x1"}`, `b{job="y"}`},
		answered: []string{`a{job=~"z"}`},
	}, {
		target:   Target{Pattern: `sum.*x[12]`},
		refused:  []string{"sum(\nx1)"},
		answered: []string{`a{b="sum.*x[12]"}`},
	}, {
		target:  Target{Pattern: `\Qrate(x[`},
		refused: []string{`rate(x[5m])`},
	}} {
		rule := Rule{ID: "k7", Target: c.target}
		data, err := encodeRule(rule)
		require.NoError(t, err)
		decoded, err := decodeRule(data)
		require.NoError(t, err)
		require.Equal(t, rule, decoded)
		requireEffect(t, stored(t, data), c.refused, c.answered)
		requireEffect(t, stored(t, withoutNewFields(t, data)), c.refused, c.answered)
	}
}

func TestPatternsOfThePreviousReleaseKeepTheirEffect(t *testing.T) {
	for _, c := range []struct {
		pattern           string
		refused, answered []string
	}{
		{`sum.*slow`, []string{"sum(\nslow)"}, []string{"slow"}},
		{`rate(slow[5m])`, []string{"sum(rate(slow[5m]))", "rateslow5"}, []string{"rate( slow[5m])"}},
		{`fast{job=~"a|b"}`, []string{`max(fast{job=~"a|b"})`}, []string{`other{job="web"}`}},
		{`fast{path="(x"}`, []string{`fast{path="(x"}`}, []string{"fast"}},
		{`job=~"search|api"`, []string{`up{job="billing-api"}`}, []string{"up"}},
	} {
		data := fmt.Appendf(nil, `{"id":"k7","selector":"","pattern":%q,"dashboard":""}`, c.pattern)
		requireEffect(t, stored(t, data), c.refused, c.answered)
	}
}

// These recordings are single records, because the rules in a data directory would expire.
func TestRecordedRules(t *testing.T) {
	recorded := func(name string) Compiled {
		data, err := os.ReadFile("../../test/upgrade/testdata/v0.9-deny/" + name)
		require.NoError(t, err)
		return stored(t, data)
	}
	requireEffect(t, recorded("query.json"), []string{"sum(a) by (job)"}, []string{"sum(a) by (job) + 1"})
	requireEffect(t, recorded("pattern.json"), []string{"node_load5"}, []string{`x{a=~"(?:load[15])"}`})
}

func evidence(seen ...string) Evidence {
	return Evidence{Seen: seen, Parse: func(text string) error {
		_, err := anyQuery.ParseExpr(text)
		return err
	}}
}

// hosts returns Grafana's text for a variable with n values.
func hosts(n int) string {
	var names []string
	for i := range n {
		names = append(names, fmt.Sprintf(`web\\-%d\\.example\\.org:9100`, i))
	}
	return "(" + strings.Join(names, "|") + ")"
}

func TestResolveQuery(t *testing.T) {
	long := "sum(\nrate(x{instance=~\"" + hosts(300) + "\"}[30d]))"
	sibling := strings.Replace(long, "30d", "5m", 1)
	shown := strings.ReplaceAll(querystats.Shorten(long), "\n", `\n`)
	for name, c := range map[string]struct {
		pasted  string
		seen    []string
		want    string
		wantErr string
	}{
		"as typed":                 {pasted: " sum(\n x)\n", want: "sum(\n x)"},
		"escaped layout":           {pasted: `sum(\r\n\tx{a="\n\\n"})`, want: "sum(\r\n\tx{a=\"\\n\\\\n\"})"},
		"escaped comment":          {pasted: `x # it's "big\n + y{a='\t'}`, want: "x # it's \"big\n + y{a='\\t'}"},
		"backslash in a comment":   {pasted: `x # C:\new`, want: `x # C:\new`},
		"escape in a raw string":   {pasted: "x{a=`\\n`}", seen: []string{"x{a=`\n`}"}, want: "x{a=`\n`}"},
		"selectors of a lookup":    {pasted: "a b", seen: []string{"a b"}, want: "a b"},
		"truncated":                {pasted: shown, seen: []string{sibling, long, long}, want: long},
		"truncated and forgotten":  {pasted: shown, seen: []string{sibling, querystats.Shorten(long)}, wantErr: "truncated"},
		"two queries look like it": {pasted: `x{a="\t"}\n+1`, seen: []string{"x{a=\"\t\"}\n+1", "x{a=\"\\t\"}\n+1"}, wantErr: "several"},
		"a part":                   {pasted: "sum(rate(x", wantErr: "--pattern"},
		"empty":                    {pasted: " ", seen: []string{""}, wantErr: "whole query"},
		"masked":                   {pasted: `x{url="https://u:xxxxx@h"}`, wantErr: "masked"},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := evidence(c.seen...).resolveQuery(c.pasted)
			if c.wantErr != "" {
				require.ErrorContains(t, err, c.wantErr)
				return
			}
			require.NoError(t, err)
			require.Equal(t, c.want, got)
		})
	}
}

func TestCheckPattern(t *testing.T) {
	e := evidence(`x{path=~"/a.*(b)"} > 1`)
	for _, pattern := range []string{
		`http_requests_total.*\[30d\]`, `node_load1`, `up{job="a"}`, `sum.*slow|^slow$`, `^count`, `\[\d+d\]`, `(a|b)_total`,
		`job="(search|api)"`, `job="a"|job="b"`, `instance="10.0.0.1`, `\Qjob=~"a|b"\E`, `(?:node_load[15])`, `(?i)SUM`,
		`[0-9]+d`, `\Q[30d]\E`,
	} {
		assert.NoError(t, e.checkPattern(pattern), pattern)
		assert.NoError(t, e.checkPattern(regexp.QuoteMeta(pattern)), pattern)
	}
	for _, pattern := range []string{
		`rate(x[5m])`, `{__name__=~".+"}`, `sum(\n  x\n)`, "sum(\n  x\n)", `x{path="(x"}`, `sum(rate(x`, `job=~"search|api"`,
		`http_.*{job=~"search|api"}`, `job=~"(search|api)"`, `[30d]`, `by (job)`, `/a.*(b)`, `.*[30d].*`, `x.*[1h30m:5m]`,
	} {
		assert.ErrorContains(t, e.checkPattern(pattern), "--query", pattern)
	}
}

// BenchmarkMatchQuery measures what the rules cost a query that none of them refuses.
func BenchmarkMatchQuery(b *testing.B) {
	panel := func(metric string, n int) string {
		return fmt.Sprintf(`sum by (job) (rate(%s{instance=~"%s"}[5m]))`, metric, hosts(n))
	}
	for kind, target := range map[string]func(metric string, hosts int) Target{
		"query":   func(metric string, hosts int) Target { return Target{Query: panel(metric, hosts)} },
		"pattern": func(metric string, _ int) Target { return Target{Pattern: metric + `.*\[30d\]`} },
	} {
		for _, rules := range []int{0, 1, MaxRules} {
			for _, hosts := range []int{1, 40} {
				b.Run(fmt.Sprintf("%s/rules=%d/hosts=%d", kind, rules, hosts), func(b *testing.B) {
					var set Set
					for n := range rules {
						rule := Rule{Target: target(fmt.Sprint("denied_", n), hosts)}
						compiled, err := rule.Compile()
						require.NoError(b, err)
						set.Rules = append(set.Rules, &Active{compiled: compiled})
					}
					text := panel("http_requests_total", hosts)
					for b.Loop() {
						set.MatchQuery("/api/v1/query", text, "")
					}
				})
			}
		}
	}
}
