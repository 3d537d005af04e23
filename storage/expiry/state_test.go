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

// However often the settings change, no sample that recent ones keep is removable.
func TestUndoWindowRespectsRecentSettings(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	selectors := []string{`{a="0"}`, `{a="1"}`, `{a!="1"}`, `{a=~"[01]"}`, `{a=~"2.*"}`, `{b="0"}`, `{b=""}`, `{a="0",b!="0"}`, `{__name__=~".+"}`}
	var series []labels.Labels
	for i := range 9 {
		series = append(series, labels.NewBuilder(labels.FromStrings("__name__", "m", "a", fmt.Sprint(i%3))).Set("b", []string{"", "0", "1"}[i/3]).Labels())
	}
	var s State
	var recent []Previous
	for now := int64(0); now < 60*DefaultUndoWindow.Milliseconds(); now += rng.Int64N(DefaultUndoWindow.Milliseconds() / 4) {
		var p Policy
		for range rng.IntN(4) {
			matchers, err := parseSelector(selectors[rng.IntN(len(selectors))])
			require.NoError(t, err)
			p = append(p, Rule{Matchers: matchers, Retention: time.Duration(1+rng.IntN(9)) * time.Hour})
		}
		usual := time.Duration(4+rng.IntN(3)) * time.Hour
		p = p.WithDefault(usual)
		times := Times{Local: p.Extend(usual)}
		until, ended := now+DefaultUndoWindow.Milliseconds(), func(old Previous) bool { return old.Until <= now }
		recent = slices.DeleteFunc(append(recent, Previous{Policy: s.Policy, Times: s.Times, Until: until}), ended)
		s = NewState(p, times, slices.DeleteFunc(s.ReplacedBy(p, times, until), ended), now)
		require.LessOrEqual(t, len(s.Previous()), maxPrevious)
		for _, ls := range series {
			under := func(p Policy, limit time.Duration) int64 { return max(p.Cutoff(ls), now-limit.Milliseconds()) }
			require.Equal(t, under(s.Policy, p.Extend(usual)), under(s.Hiding(), s.KeptLocally(true)), "queries follow the policy at once")
			for _, old := range recent {
				require.LessOrEqual(t, under(s.Removable(), s.KeptLocally(true)), under(old.Policy.At(now), old.Times.Local), "%s", ls)
			}
		}
	}
}

func TestUndoWindowDoesNotDelayUnchangedRules(t *testing.T) {
	old, err := Parse([]byte(`rules: [{match: '{a=~"x.*"}', retention: 3y}, {match: debug, retention: 2d}]`))
	require.NoError(t, err)
	typo := slices.Clone(old)
	typo[0].Retention = time.Hour
	removable := NewState(typo, Times{}, State{Policy: old}.ReplacedBy(typo, Times{}, 1), 0).Removable()
	for i, r := range old.At(0) {
		require.Equal(t, r.Cutoff, removable[i].Cutoff)
	}
}
