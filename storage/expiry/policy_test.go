// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package expiry

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

const day = 24 * time.Hour

func TestDefaultRule(t *testing.T) {
	p := mustParse(t, "rules: [{match: debug, retention: 2d}, {match: 'a:b', retention: 90d}]")
	require.Equal(t, 90*day, p.Extend(30*day))
	require.Equal(t, 30*day, p.WithDefault(30 * day)[2].Retention)
	require.Equal(t, 90*day, p.WithDefault(30*day).Extend(7*day))
	for _, limit := range []time.Duration{0, 90 * day, 100 * day} {
		require.Equal(t, limit, p.Extend(limit))
		require.False(t, p.WithDefault(limit).HasDefault(), "the retention time expires the other series")
	}
	require.Equal(t, 100*day, p.WithBucketDefault(100*day, 30*day)[2].Retention)
	require.Equal(t, Forever, p.WithBucketDefault(0, 30*day)[2].Retention, "only a size limit applies to the nodes")
	require.False(t, p.WithBucketDefault(15*day, 0).HasDefault())
	forever := mustParse(t, "rules: [{match: up, retention: forever}]")
	require.Zero(t, forever.Extend(day))
	require.True(t, forever.WithDefault(day).HasDefault())
}

// A wrong "true" from Covers would reveal samples that only some nodes have purged, and one from
// AgreesOn would leave expired samples in a backup.
func TestComparisonsAreConservative(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	draw := func() (p Policy) {
		for range rng.IntN(4) {
			r := Rule{Cutoff: []int64{NoCutoff, 10, 20, 30}[rng.IntN(4)]}
			for _, name := range []string{"a", "b"} {
				if rng.IntN(2) == 0 {
					r.Matchers = append(r.Matchers, labels.MustNewMatcher(labels.MatchType(rng.IntN(2)), name, "1"))
				}
			}
			p = append(p, r)
		}
		return p
	}
	var all []labels.Labels
	for i := range 4 {
		all = append(all, labels.FromStrings("a", fmt.Sprint(i%2), "b", fmt.Sprint(i/2)))
	}
	covering, agreeing := 0, 0
	for range 20_000 {
		old, next := draw(), draw()
		if next.Covers(old) {
			covering++
			require.False(t, slices.ContainsFunc(all, func(ls labels.Labels) bool { return next.Cutoff(ls) < old.Cutoff(ls) }), "%v after %v", next, old)
		}
		if next.AgreesOn(old, 10, 20) {
			agreeing++
			require.False(t, slices.ContainsFunc(all, func(ls labels.Labels) bool { return next.Cutoff(ls) > 15 != (old.Cutoff(ls) > 15) }))
		}
	}
	require.Greater(t, min(covering, agreeing), 1000)

	p := mustParse(t, example).WithDefault(30 * day)
	require.True(t, p.At(2e12).Covers(p.At(1e12)), "advancing the cutoffs needs no delete")
	shorter := append(mustParse(t, "rules: [{match: tmp, retention: 1h}]"), p...)
	require.True(t, shorter.At(1e12).Covers(p.At(1e12)), "neither does a new rule that is shorter than all others")
	require.True(t, p.At(1e12).AgreesOn(p.At(1e12+1e6), 1e12-3*day.Milliseconds(), 1e12-2*day.Milliseconds()))
}
