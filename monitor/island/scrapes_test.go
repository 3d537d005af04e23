// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"path/filepath"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/digest"
)

func TestMergeDecidesPerScrape(t *testing.T) {
	type page map[string]float64
	type scrapes map[int64]page // By time in seconds.
	ok, failed, placeholder := page{"up": 1, durationMetric: 1, "x": 1}, page{"up": 0, durationMetric: 1}, page{"up": 0}
	everyMinute := scrapes{60: ok, 120: ok, 180: ok, 240: ok}
	const hour, end = 3600, 6 * 3600
	fill := func(t *testing.T, all scrapes) *store {
		s := openTestStore(t)
		s.db.disk.Load().DisableCompactions()
		app := s.db.disk.Load().Appender(t.Context())
		for at := range int64(end) {
			for name, v := range all[at] {
				_, err := app.Append(0, labels.FromStrings("__name__", name, "job", "j", "instance", "i"), at*1000, v)
				require.NoError(t, err)
			}
		}
		require.NoError(t, app.Commit())
		return s
	}
	for name, c := range map[string]struct {
		local, known scrapes
		from         int64
		skipFailed   bool
		want         []int64
	}{
		"a failed scrape is stored":   {local: everyMinute, known: scrapes{60: failed, 121: failed}, want: []int64{180, 240}},
		"a placeholder is no scrape":  {local: everyMinute, known: scrapes{60: ok, 121: placeholder}, want: []int64{120, 180, 240}},
		"the stored scrape is late":   {local: everyMinute, known: scrapes{115: ok}, want: []int64{120, 180, 240}},
		"the local scrape is late":    {local: scrapes{55: ok, 60: ok, 120: ok, 180: ok}, known: scrapes{0: ok}, want: []int64{60, 120, 180}},
		"a late scrape fills its gap": {local: scrapes{55: ok, 60: ok, 120: ok, 180: ok}, known: scrapes{60: ok}, want: []int64{55, 120, 180}},
		"failed scrapes wait":         {local: scrapes{60: ok, 120: failed}, skipFailed: true, want: []int64{60}},
		"one placeholder is enough":   {local: scrapes{60: ok, 120: placeholder}, known: scrapes{121: placeholder}, want: []int64{60}},
		"hourly scrapes": {
			local: scrapes{4*hour - 600: ok, 4 * hour: ok}, known: scrapes{0: ok, hour: ok, 2 * hour: ok, 3 * hour: ok},
			from: 4*hour - 600, want: []int64{4 * hour},
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			block := filepath.Join(dir, ulid.Make().String())
			_, err := fill(t, c.local).writeMissing(t.Context(), fill(t, c.known).db, block, c.from*1000, end*1000, digest.NewPacer(true), c.skipFailed)
			require.NoError(t, err)
			var want []int64
			for _, at := range c.want {
				want = append(want, at*1000)
			}
			require.Equal(t, map[string][]int64{"up": want, durationMetric: want, "x": want}, timestampsByMetric(t, dir))
		})
	}
}

func TestTargetsWithTheSameInstance(t *testing.T) {
	series := func(name string, more ...string) labels.Labels {
		return labels.FromStrings(append(more, "__name__", name, "job", "j", "instance", "i")...)
	}
	plain, icmp := targetScrapes{up: series("up")}, targetScrapes{up: series("up", "module", "icmp")}
	index := targetIndex{jobAndInstance(plain.up): {icmp, plain}}
	require.Equal(t, icmp, index.find(series("x", "module", "icmp", "phase", "rtt")))
	require.Equal(t, plain, index.find(series("x", "module", "http")))
	require.Zero(t, index.find(labels.FromStrings("__name__", "x", "job", "pushed")))
}
