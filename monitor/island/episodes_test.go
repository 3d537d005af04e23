// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"os"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"
)

var testOutage = outage{From: time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC), To: time.Date(2026, 1, 1, 12, 10, 0, 0, time.UTC)}

func TestOldestTimestampOfOutage(t *testing.T) {
	at := func(minutes time.Duration) time.Time { return testOutage.From.Add(minutes * time.Minute) }
	marginOnly, everything := at(0).Add(-outageMargin), at(-60).Add(-outageMargin)
	for name, c := range map[string]struct {
		episodes []episodeStart
		want     time.Time
	}{
		"store of an older version":      {nil, marginOnly},
		"new island":                     {[]episodeStart{{Since: at(1)}}, everything},
		"new island that restarts":       {[]episodeStart{{Since: at(1)}, {at(3), at(2)}}, everything},
		"cut off until the outage":       {[]episodeStart{{Since: at(-5)}}, marginOnly},
		"cut off, restart in the outage": {[]episodeStart{{Since: at(-5)}, {at(3), at(2)}}, marginOnly},
		"cut off earlier":                {[]episodeStart{{Since: at(-5)}, {at(1), at(-3)}}, at(-3).Add(time.Millisecond)},
		"cut off later":                  {[]episodeStart{{Since: at(11)}}, marginOnly},
	} {
		require.Equal(t, c.want.UnixMilli(), testOutage.mint(c.episodes), name)
	}
}

func TestEpisodesSurviveRestarts(t *testing.T) {
	for name, free := range map[string]int64{"disk": 2 * testMinFree, "memory": testMinFree - 1} {
		t.Run(name, func(t *testing.T) {
			d := newDiskIsland(t, free)
			cutOff := testOutage.From.Add(-time.Minute)
			d.store.Load().startEpisode(cutOff)
			d.scrape(cutOff.UnixMilli())
			for range 2 * maxEpisodes {
				d.store.Load().startEpisode(testOutage.From)
			}
			d.restart()
			episodes := d.store.Load().episodeStarts()
			require.Len(t, episodes, maxEpisodes)
			require.Equal(t, cutOff.UnixMilli()+1, testOutage.mint(episodes))
		})
	}
}

// The store cannot open its samples on a full disk, and must not take them for those of a new episode.
func TestEpisodeBesideUnopenedSamples(t *testing.T) {
	d := newDiskIsland(t, 2*testMinFree)
	cutOff := testOutage.From.Add(-time.Minute).UnixMilli()
	d.scrape(cutOff)
	d.free.Store(0)
	d.restart()
	d.store.Load().startEpisode(testOutage.From)
	require.Greater(t, testOutage.mint(d.store.Load().episodeStarts()), cutOff)
}

func TestEpisodesFile(t *testing.T) {
	const recorded = `[{"since":"2026-01-01T12:00:00Z"},{"since":"2026-01-01T12:10:00Z","after":"2026-01-01T12:00:00Z"}]`
	d := newDiskIsland(t, 2*testMinFree)
	d.scrape(1)
	file := d.store.Load().episodesFile()
	require.NoError(t, os.WriteFile(file, []byte(recorded), 0o644))
	d.restart()
	require.Equal(t, []episodeStart{{Since: testOutage.From}, {testOutage.To, testOutage.From}}, d.store.Load().episodeStarts())

	require.NoError(t, os.Truncate(file, 50))
	d.restart()
	require.Empty(t, d.store.Load().episodeStarts())
	require.EqualValues(t, 1, testutil.ToFloat64(d.failures))
	require.Equal(t, []int64{1}, d.stored()["a"], "a corrupt file does not keep the store from opening")
}
