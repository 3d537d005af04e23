// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/expiry"
)

func drawSelectors(r *rand.Rand, n int) (selectors [][]*labels.Matcher) {
	matcher := func() *labels.Matcher {
		name, value := oneOf(r, "a", "b", "c"), fmt.Sprint("v", r.IntN(30))
		if r.IntN(2) == 0 {
			return labels.MustNewMatcher(oneOf(r, labels.MatchEqual, labels.MatchEqual, labels.MatchNotEqual), name, oneOf(r, value, value, ""))
		}
		return labels.MustNewMatcher(oneOf(r, labels.MatchRegexp, labels.MatchRegexp, labels.MatchNotRegexp), name, value+oneOf(r, ".*", ".+", "|v7"))
	}
	for range n {
		selectors = append(selectors, []*labels.Matcher{matcher(), matcher()})
	}
	return selectors
}

func drawSeries(r *rand.Rand) labels.Labels {
	return labels.FromStrings("a", fmt.Sprint("v", r.IntN(30)), oneOf(r, "b", "c"), fmt.Sprint("v", r.IntN(30)))
}

func TestIndexedDeletionMatchesTheSameSeries(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 0))
	for range 200 {
		d := Deletion{Selectors: drawSelectors(r, r.IntN(30)), Except: drawSelectors(r, r.IntN(8))}
		indexed := d.Indexed()
		for range 100 {
			ls := drawSeries(r)
			require.Equal(t, d.Matches(ls), indexed.Matches(ls), "%v except %v on %s", d.Selectors, d.Except, ls)
		}
	}
}

func TestExpiryHidesByTheFirstMatchingRule(t *testing.T) {
	r := rand.New(rand.NewPCG(2, 0))
	for range 200 {
		var p expiry.Policy
		for _, selector := range append(drawSelectors(r, r.IntN(30)), make([][]*labels.Matcher, r.IntN(2))...) {
			p = append(p, expiry.Rule{Matchers: selector, Cutoff: oneOf(r, expiry.NoCutoff, 1, 2, 3)})
		}
		e := NewExpiry(p)
		for range 100 {
			ls, at := drawSeries(r), r.Int64N(4)
			require.Equal(t, at < p.Cutoff(ls), e.Hides(ls, at), "%v on %s", p, ls)
		}
	}
}

// With many selectors, a delete scans the active memtable instead of using its index.
func TestDeleteWithManySelectors(t *testing.T) {
	x := openManual(t)
	x.fill("a", base, 2)
	x.fill("b", base, 2)
	var selectors [][]*labels.Matcher
	for i := range 2 * fewAlternatives {
		selectors = append(selectors, named(fmt.Sprint("old", i, ".*")))
	}
	require.NoError(t, x.Delete(math.MinInt64, math.MaxInt64, selectors...))
	require.Empty(t, x.active.deletes, "a delete of nothing must not slow down queries")

	require.NoError(t, x.Delete(math.MinInt64, math.MaxInt64, append(selectors, named("b"))...))
	require.Equal(t, "a: 0=0 1=1\n", x.all())
	x.add("b", base, 7)
	require.Equal(t, "a: 0=0 1=1\nb: 0=7\n", x.all(), "a later sample is visible")
}
