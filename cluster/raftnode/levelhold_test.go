// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

func TestApplies(t *testing.T) {
	const next = entry.LevelPreviousRelease + 1
	for name, test := range map[string]struct {
		level, supported uint32
		want             bool
	}{
		"a new level after the last release": {entry.LevelPreviousRelease, next, true},
		"no new level":                       {entry.LevelPreviousRelease, entry.LevelPreviousRelease, false},
		"old data":                           {entry.LevelPreviousRelease - 1, next, false},
		"a new cluster":                      {0, entry.Level, false},
	} {
		require.Equal(t, test.want, HoldApplies(test.level, HoldMembers{Level: test.supported}), name)
	}
}

func TestElapsedTime(t *testing.T) {
	const level, day = entry.LevelPreviousRelease, 24 * time.Hour
	updated := time.UnixMilli(1e12)
	record := Hold{Level: level + 1, Window: 7 * day, Elapsed: day, Term: 5, Time: updated.UnixMilli()}
	elected := func(f *HoldFacts, after time.Duration) { f.Term, f.PreviousTerm, f.Now = 9, 5, updated.Add(after) }
	for name, test := range map[string]struct {
		change func(*HoldFacts)
		want   time.Duration
	}{
		"a minute later":                {func(*HoldFacts) {}, day + time.Minute},
		"the clock jumps":               {func(f *HoldFacts) { f.Now = updated.Add(30 * day) }, day + time.Minute},
		"a member is down":              {func(f *HoldFacts) { f.Members.Complete = false }, day},
		"a member is back after days":   {func(f *HoldFacts) { f.SinceUpdate = 9 * day }, day + 2*time.Minute},
		"a new leader":                  {func(f *HoldFacts) { elected(f, 20*time.Second) }, day + 20*time.Second},
		"a restart with a clock ahead":  {func(f *HoldFacts) { elected(f, 30*day) }, day + time.Minute},
		"a restart with a clock behind": {func(f *HoldFacts) { elected(f, -30*day) }, day},
		"the previous release has led":  {func(f *HoldFacts) { f.Term, f.PreviousTerm = 9, 7 }, 0},
		"a member has gone back":        {func(f *HoldFacts) { f.Members.Level, f.Members.Complete = level, false }, 0},
		"a further upgrade":             {func(f *HoldFacts) { f.Members.Level++ }, 0},
	} {
		facts := HoldFacts{
			Level: level, Members: HoldMembers{Level: level + 1, Window: 7 * day, Complete: true},
			Term: 5, PreviousTerm: 4, SinceUpdate: time.Minute, Now: updated.Add(time.Minute),
		}
		test.change(&facts)
		next := NextHold(record, facts)
		require.Equal(t, test.want, next.Elapsed, name)
		require.False(t, next.Ended(), name)
	}
	require.Equal(t, updated.Add(6*day), record.End(updated.Add(time.Minute)))
	require.Equal(t, updated.Add(8*day), record.End(updated.Add(2*day)), "the end moves while the window is paused")
}
