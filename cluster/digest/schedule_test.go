// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package digest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

func TestPlanDigest(t *testing.T) {
	const h = int64(time.Hour / time.Millisecond)
	start := 1000*24*h + 5*h // Day 1000, 05:00.
	require.Empty(t, planDigest(start, start, time.Hour, nil, time.UnixMilli(0)))
	require.Empty(t, planDigest(start, start+h/2, time.Hour, nil, time.UnixMilli(0)), "no partition is complete")
	require.Equal(t, []entry.TimeRange{{Mint: start - h, Maxt: start + h - 1}},
		planDigest(start, start+2*h, time.Hour, nil, time.UnixMilli(0)))

	end := start + 10*24*h + 90*60_000 // Day 1010, 06:30.
	newest := entry.TimeRange{Mint: 1010*24*h + 4*h, Maxt: 1010*24*h + 6*h - 1}
	for _, interval := range []time.Duration{time.Minute, time.Hour, 2 * time.Hour} {
		require.Equal(t, newest, planDigest(start, end, interval, nil, time.UnixMilli(0))[0])
	}
	require.Equal(t, newest.Mint-4*h, planDigest(start, end, 6*time.Hour, nil, time.UnixMilli(0))[0].Mint,
		"a six-hour interval covers three partitions")

	// Eleven consecutive comparisons cover all eleven days, regardless of where they start.
	for _, now := range []int64{0, 3 * h, 1 << 45} {
		days := map[int64]bool{}
		var before []entry.TimeRange
		for range 11 {
			before = planDigest(start, end, time.Hour, before, time.UnixMilli(now))
			require.Len(t, before, 2)
			require.Zero(t, before[1].Mint%(24*h))
			require.Less(t, before[1].Maxt, end)
			days[before[1].Mint/(24*h)] = true
		}
		require.Len(t, days, 11)
	}
	// The previously compared day has since been deleted.
	gone := []entry.TimeRange{newest, {Mint: 900 * 24 * h, Maxt: 901*24*h - 1}}
	require.Equal(t, 1010*24*h, planDigest(start, end, time.Hour, gone, time.UnixMilli(0))[1].Mint)
	require.NotPanics(t, func() { planDigest(-100*24*h-1, 0, time.Hour, nil, time.UnixMilli(0)) })
	require.Equal(t, int64(-2), floorTo(-1, 2))
}
