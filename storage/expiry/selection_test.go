// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package expiry

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// policyText returns a file with one line for each "selector retention" in a list separated by "; ".
func policyText(rules string) string {
	if rules == "" {
		return "rules: []"
	}
	var text strings.Builder
	text.WriteString("rules:\n")
	for rule := range strings.SplitSeq(rules, "; ") {
		selector, retention, _ := strings.Cut(rule, " ")
		text.WriteString("- {match: '" + selector + "', retention: " + retention + "}\n")
	}
	return text.String()
}

func TestRulesThatNeverApply(t *testing.T) {
	const shadowed = "because the rule in line 2 matches all of its series first"
	for rules, want := range map[string]string{
		`{__name__=~".+"} 2d; up 1y`:                    shadowed,
		`{__name__=~".+"} 2d; {job="a"} 1y`:             shadowed,
		`{__name__!=""} 2d; {job!="a"} 1y`:              shadowed,
		`{job=~".*"} 2d; up 1y`:                         shadowed,
		`{job=~".+"} 2d; {job=~"a.*"} 1y`:               shadowed,
		`{job=~"a|b"} 2d; {job="a"} 1y`:                 shadowed,
		`{job!="c"} 2d; up{job=~"a|b"} 1y`:              shadowed,
		`{job=~"a.*"} 2d; {job=~"a1|b",job!="b"} 1y`:    shadowed,
		`{job="a"} 2d; {job="b"} 2d; {job=~"a|b"} 1y`:   "the rules in lines 2, 3 match all",
		`{job="a",job="b"} 2d`:                          `line 2: the rule for {job="a", job="b"} never applies, because no value of the label "job"`,
		`{job=~"a|b",job!~"[ab]"} 2d`:                   `no value of the label "job"`,
		`{job!~".*"} 2d`:                                `no value of the label "job"`,
		`{__name__=""} 2d`:                              "every series has a name",
		`up 1y; {__name__=~".+"} 2d`:                    "",
		`{job=~".+"} 2d; up 1y`:                         "",
		`{job=~".+"} 2d; {job=~"a|"} 1y`:                "",
		`{job="a"} 2d; {job=~"a|b"} 1y`:                 "",
		`{job=~"a|b"} 2d; {job=~"(?i)a"} 1y`:            "",
		`{job=~"a|b"} 2d; {job!~"a|b"} 1y`:              "",
		`up{job="a"} 2d; {job="b"} 2d; {job=~"a|b"} 1y`: "",
		`{job=~"a.*"} 2d; {job=~"ab.*"} 1y`:             "", // The guide names this as undetected.
	} {
		if _, err := Parse([]byte(policyText(rules))); want == "" {
			require.NoError(t, err, rules)
		} else {
			require.ErrorContains(t, err, want, rules)
		}
	}
}

// Backups and other nodes may have a policy that Parse no longer accepts.
func TestDecodingAcceptsRulesThatNeverApply(t *testing.T) {
	var r Rule
	require.NoError(t, r.UnmarshalJSON([]byte(`{"match": "{job=\"a\",job=\"b\"}", "retention": "2d"}`)))
}

// randomRules returns a source of rules, and series with every kind of value that those distinguish.
func randomRules() (draw func() Rule, all []labels.Labels) {
	rng := rand.New(rand.NewPCG(3, 4))
	names := []string{"__name__", "job"}
	patterns := []string{"", "a", "b", "a|b", "a|", "[ab]", "(?i)a", "(?i:a)|b", "a.*", ".+", ".*"}
	var matchers []*labels.Matcher
	for _, name := range names {
		for _, pattern := range patterns {
			for typ := range 4 {
				matchers = append(matchers, labels.MustNewMatcher(labels.MatchType(typ), name, pattern))
			}
		}
	}
	values := append(patterns, "A", "ab", "c", "\n")
	for _, name := range values[1:] {
		for _, job := range values {
			all = append(all, labels.FromStrings("__name__", name, "job", job))
		}
	}
	return func() Rule {
		r := Rule{Retention: time.Duration(1+rng.IntN(3)) * day}
		for range 1 + rng.IntN(2) {
			r.Matchers = append(r.Matchers, matchers[rng.IntN(len(matchers))])
		}
		slices.SortFunc(r.Matchers, compareMatchers)
		return r
	}, all
}

// A false positive would keep a node with a correct file from starting.
func TestNoRuleThatAppliesIsRejected(t *testing.T) {
	draw, all := randomRules()
	rejected := 0
	for range 20_000 {
		p := Policy{draw(), draw(), draw(), draw()}
		if _, found := newSelection(p[3].Matchers).contradiction(); found || p[:3].shadowing(p[3]) != nil {
			rejected++
			require.False(t, slices.ContainsFunc(all, func(ls labels.Labels) bool { return p.Find(ls) == 3 }), "%v", p)
		}
	}
	require.Greater(t, rejected, 1000)
}

func TestReductions(t *testing.T) {
	for _, c := range []struct{ old, next, want string }{
		{`a 2d; b 3y`, `a 2d`, `removed {__name__="b"} (3y)`},
		{`a 2d`, ``, `removed {__name__="a"} (2d)`},
		{`a 3y`, `a 1y`, `shortened {__name__="a"} from 3y to 1y`},
		{``, `a 2d`, `added {__name__="a"} (2d)`},
		{`a 3y`, `{job="x"} 1y; a 3y`, `added {job="x"} (1y)`},
		{`a 3y; {job="x"} 2d`, `{job="x"} 2d; a 3y`, `moved {job="x"} (2d) before a longer rule`},
		{`a 3y; {job="x"} 2d`, `{job="x"} 2d`, `removed {__name__="a"} (3y)`},
		{``, `a 3y`, ``},
		{`a 2d`, `a 3y`, ``},
		{`a 3y`, `b 1y; a 3y`, ``},
		{`a 3y`, `a 3y; {job="x"} 1y`, ``},
		{`a 2d`, `a{job="x"} 5d; a 2d`, ``},
		{`a 3y; b 2d`, `b 2d; a 3y`, ``},
	} {
		old, next := mustParse(t, policyText(c.old)).WithDefault(30*day), mustParse(t, policyText(c.next)).WithDefault(30*day)
		require.Equal(t, c.want, strings.Join(next.Reductions(old), "; "), "from %s to %s", c.old, c.next)
	}
	p := mustParse(t, policyText("a 3y"))
	require.Equal(t, []string{"shortened all other series from 30d to 10d"}, p.WithDefault(10*day).Reductions(p.WithDefault(30*day)))
}

func TestNoReductionIsMissed(t *testing.T) {
	draw, all := randomRules()
	const usual = 2 * day
	retention := func(p Policy, ls labels.Labels) time.Duration {
		if i := p.Find(ls); i >= 0 {
			return p[i].Retention
		}
		return usual
	}
	silent := 0
	for range 5000 {
		a, b, c := draw(), draw(), draw()
		old := Policy{a, b}.WithDefault(usual)
		for _, next := range []Policy{{b, a}, {c, a, b}, {a, c, b}, {b, c, a}, {a, b, c}} {
			if next = next.WithDefault(usual); len(next.Reductions(old)) == 0 {
				silent++
				require.False(t, slices.ContainsFunc(all, func(ls labels.Labels) bool { return retention(next, ls) < retention(old, ls) }),
					"%v after %v", next, old)
			}
		}
	}
	require.Greater(t, silent, 1000)
}
