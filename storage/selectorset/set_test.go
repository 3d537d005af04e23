// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package selectorset

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/stretchr/testify/require"
)

func pickOne[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func randomName(r *rand.Rand) string {
	return pickOne(r, "__name__", "__name__", "__name__", "job", "job", "a", "b", "c", "d", "e")
}

// randomText includes letters whose other case is outside ASCII.
func randomText(r *rand.Rand, parts int) (text string) {
	for range parts {
		text += pickOne(r, "a", "a", "b", "b", "ab", "A", "k", "K", "s", "_", "1", "\n", "\u212a", "\u017f", "é", "É", "\ufffd")
	}
	return text
}

func randomRegexp(r *rand.Rand, depth int) string {
	if depth == 0 {
		return pickOne(r, randomText(r, 1), randomText(r, 1), randomText(r, 2), randomText(r, 3), ".*", ".*", ".+", ".", "[ab]", "[kK]", "[1_s]", "[^a]", "")
	}
	a, b := randomRegexp(r, depth-1), randomRegexp(r, r.IntN(depth))
	return pickOne(r, a+b, a+b, a+".*", ".*"+a, ".*"+a+".*"+b, a+"|"+b, "("+a+"|"+b+")", "("+a+")+", "("+a+")*"+b, "("+a+")?"+b,
		"(?i:"+a+")"+b, "(?i)"+a, "("+a+"){0,2}", "^"+a+"$")
}

func randomSelector(r *rand.Rand, shared []*labels.Matcher) (selector []*labels.Matcher) {
	for range pickOne(r, 1, 2, 2, 3) {
		kind := pickOne(r, labels.MatchEqual, labels.MatchNotEqual, labels.MatchRegexp, labels.MatchRegexp, labels.MatchRegexp, labels.MatchNotRegexp)
		value := randomText(r, r.IntN(3))
		if kind == labels.MatchRegexp || kind == labels.MatchNotRegexp {
			value = randomRegexp(r, r.IntN(4))
		}
		m := labels.MustNewMatcher(kind, randomName(r), value)
		if len(shared) > 0 && r.IntN(4) == 0 {
			m = pickOne(r, shared...)
		}
		selector = append(selector, m)
	}
	return selector
}

func randomSeries(r *rand.Rand) labels.Labels {
	values := map[string]string{}
	for range r.IntN(7) {
		values[randomName(r)] = randomText(r, 1+r.IntN(4)) + pickOne(r, "", "", "", "", "", "\xff")
	}
	return labels.FromMap(values)
}

func TestSetAgreesWithTestingEachSelector(t *testing.T) {
	for seed := range uint64(150) {
		r := rand.New(rand.NewPCG(seed, 0))
		shared := randomSelector(r, nil)
		var s Set
		var all [][]*labels.Matcher
		for range 3 {
			var added [][]*labels.Matcher
			for range r.IntN(40) {
				selector := randomSelector(r, shared)
				// A selector that matches nearly everything would hide all later ones.
				if seed%10 == 0 || !labels.Selector(selector).Matches(labels.EmptyLabels()) {
					added = append(added, selector)
				}
			}
			s.Add(added)
			all = append(all, added...)
			for range 200 {
				ls := randomSeries(r)
				want := slices.IndexFunc(all, func(ms []*labels.Matcher) bool { return labels.Selector(ms).Matches(ls) })
				require.Equal(t, want, s.First(ls), "seed %d, series %q", seed, ls)
				require.Equal(t, want >= 0, s.Matches(ls))
			}
		}
	}
}

// Unlike the test above, this one sees every expression that the index wrongly rules out.
func TestCandidatesIncludeAllMatchingExpressions(t *testing.T) {
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 1))
		var index substringIndex
		for i := range 60 {
			index.add(&node{matcher: labels.MustNewMatcher(labels.MatchRegexp, "a", randomRegexp(r, 1+r.IntN(3))), first: i})
		}
		for range 300 {
			value := randomText(r, 1+r.IntN(4)) + pickOne(r, "", "", "", "\xff")
			candidates := index.candidates(value, nil)
			for _, n := range index.all {
				if n.matcher.Matches(value) && !slices.Contains(candidates, n) {
					t.Fatalf("seed %d: %s matches %q, but is no candidate", seed, n.matcher, value)
				}
			}
		}
	}
}

func TestEmptySetsAndSelectors(t *testing.T) {
	ls := labels.FromStrings("job", "x")
	require.False(t, (&Set{}).Matches(ls))
	require.False(t, New(nil).Matches(ls))
	require.True(t, New([][]*labels.Matcher{nil}).Matches(ls))
}

// numbered returns n selectors, in which # is replaced with a number.
func numbered(t testing.TB, pattern string, n int) (selectors [][]*labels.Matcher) {
	for i := range n {
		selector, err := parser.NewParser(parser.Options{}).ParseMetricSelector(strings.ReplaceAll(pattern, "#", fmt.Sprint(1000+i)))
		require.NoError(t, err)
		selectors = append(selectors, selector)
	}
	return selectors
}

var usualSelectors = []string{
	`old_#`,
	`old_#{job="x"}`,
	`{job="x", instance="host-#"}`,
	`{__name__=~"old_#|older_#"}`,
	`{__name__=~"old_#_(sum|count|bucket)", job=~"x|y"}`,
	`{__name__=~"old_#.*"}`,
	`{__name__=~"http_requests_#_.+", job="x"}`,
	`{__name__=~".*_#"}`,
	`{__name__=~".*old_#.*"}`,
	`{__name__=~"http_requests_.*_#"}`,
	`{__name__=~"(?i)old_#"}`,
	`{__name__=~"old_#_.*|.*_older_#"}`,
	`{__name__=~".+", instance=~"host-#:[0-9]+"}`,
	`{__name__="old_#", job!="y"}`,
	`{job="x", zone!="eu", instance!="host-#"}`,
	`{job="x", instance!~"host-#.*"}`,
	`{label_#!=""}`,
	`{label_#=~".+", job="x"}`,
}

var usualSeries = labels.FromStrings("__name__", "http_requests_total", "instance", "host-7:9100", "job", "x", "zone", "eu")

func TestWorkDoesNotGrowWithTheSelectors(t *testing.T) {
	series := []labels.Labels{
		usualSeries,
		labels.FromStrings("__name__", "old_1005", "instance", "host-1005", "job", "x", "label_1005", "a"),
	}
	for _, pattern := range usualSelectors {
		s := New(numbered(t, pattern, 1000))
		for _, ls := range series {
			x := search{ls: ls, found: none}
			x.visit(s.root)
			require.LessOrEqual(t, x.tests, 4, "matchers called for %s on %s", pattern, ls)
		}
	}
}

// Prometheus runs its slow general engine for a group of more than 256 names.
func TestLongAlternationRulesOutSimilarValues(t *testing.T) {
	var names []string
	for i := range 1000 {
		names = append(names, fmt.Sprint("http_requests_", i, "_total"))
	}
	group := "(" + strings.Join(names, "|") + ")"
	for _, pattern := range []string{group, group + ".*", ".*" + group} {
		s := New([][]*labels.Matcher{{labels.MustNewMatcher(labels.MatchRegexp, "__name__", pattern)}})
		x := search{ls: labels.FromStrings("__name__", "http_requests_17_sum"), found: none}
		x.visit(s.root)
		require.Zero(t, x.tests)
		require.True(t, s.Matches(labels.FromStrings("__name__", "http_requests_17_total")))
	}
}

func TestKeysOfAnExpressionAreLimited(t *testing.T) {
	pattern := strings.Repeat("[0-9a-f]", 32)
	var index substringIndex
	require.False(t, index.add(&node{matcher: labels.MustNewMatcher(labels.MatchRegexp, "id", ".+")}))
	require.True(t, index.add(&node{matcher: labels.MustNewMatcher(labels.MatchRegexp, "id", pattern)}))
	require.LessOrEqual(t, index.keys, keyBytesPerPatternByte*len(pattern))
}

func BenchmarkMatches(b *testing.B) {
	for _, pattern := range usualSelectors {
		b.Run(pattern, func(b *testing.B) {
			s := New(numbered(b, pattern, 1000))
			b.ReportAllocs()
			for b.Loop() {
				s.Matches(usualSeries)
			}
		})
	}
}
