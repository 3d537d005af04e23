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

// However often the policy changes, no sample that a recent policy keeps is removable.
func TestGracePeriodRespectsRecentPolicies(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	selectors := []string{`{a="0"}`, `{a="1"}`, `{a!="1"}`, `{a=~"[01]"}`, `{a=~"2.*"}`, `{b="0"}`, `{b=""}`, `{a="0",b!="0"}`, `{__name__=~".+"}`}
	var series []labels.Labels
	for i := range 9 {
		series = append(series, labels.NewBuilder(labels.FromStrings("__name__", "m", "a", fmt.Sprint(i%3))).Set("b", []string{"", "0", "1"}[i/3]).Labels())
	}
	const usual = 5 * time.Hour
	var s State
	var recent []Previous
	for now := int64(0); now < 60*GracePeriod.Milliseconds(); now += rng.Int64N(GracePeriod.Milliseconds() / 4) {
		var p Policy
		for range rng.IntN(4) {
			matchers, err := parseSelector(selectors[rng.IntN(len(selectors))])
			require.NoError(t, err)
			p = append(p, Rule{Matchers: matchers, Retention: time.Duration(1+rng.IntN(9)) * time.Hour})
		}
		p = p.WithDefault(usual)
		until, ended := now+GracePeriod.Milliseconds(), func(old Previous) bool { return old.Until <= now }
		recent = slices.DeleteFunc(append(recent, Previous{Policy: s.Policy, Until: until}), ended)
		s = NewState(p, slices.DeleteFunc(s.ReplacedBy(p, until), ended), usual, now)
		require.LessOrEqual(t, len(s.Previous()), maxPrevious)
		for _, ls := range series {
			under := func(p Policy, limit time.Duration) int64 { return max(p.Cutoff(ls), now-limit.Milliseconds()) }
			require.Equal(t, under(s.Policy, p.Extend(usual)), under(s.Hiding(), s.Extend(usual)), "queries follow the policy at once")
			for _, old := range recent {
				require.LessOrEqual(t, under(s.Removable(), s.Extend(usual)), under(old.Policy.At(now), old.Policy.Extend(usual)), "%s", ls)
			}
		}
	}
}

func TestGracePeriodDoesNotDelayUnchangedRules(t *testing.T) {
	old, err := Parse([]byte(`rules: [{match: '{a=~"x.*"}', retention: 3y}, {match: debug, retention: 2d}]`))
	require.NoError(t, err)
	typo := slices.Clone(old)
	typo[0].Retention = time.Hour
	removable := NewState(typo, State{Policy: old}.ReplacedBy(typo, 1), 0, 0).Removable()
	for i, r := range old.At(0) {
		require.Equal(t, r.Cutoff, removable[i].Cutoff)
	}
}
