// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Late samples take long to apply and little space in the log, so only the time bounds their replay.
func TestSlowEntriesMakeASnapshotDue(t *testing.T) {
	limits := snapshotLimits{logBytes: 16 << 20, entries: 1 << 20, age: 30 * time.Minute}
	last := counters{logBytes: 1 << 30, applyTime: time.Hour}
	due := func(applying time.Duration, scale float64) bool {
		now := counters{logBytes: last.logBytes + 1<<20, applyTime: last.applyTime + applying}
		return limits.reached(last, now, 500, time.Minute, scale)
	}
	require.False(t, due(10*time.Second, 1))
	require.True(t, due(20*time.Second, 1))
	require.False(t, due(20*time.Second, 1.5), "the jitter applies too")
}

// The cost of a snapshot grows with the number of series, so the log size threshold does too, up to
// a limit.
func TestLogBytesThreshold(t *testing.T) {
	const configured = 16 << 20
	for series, want := range map[int64]int64{0: configured, 10_000: configured, 200_000: 200_000 * logBytesPerSeries, 10_000_000: maxSeriesScale * configured} {
		require.Equal(t, want, logBytesThreshold(configured, series, 0), "%d series", series)
		if series > 0 {
			require.Equal(t, min(3*want, maxSeriesScale*configured), logBytesThreshold(configured, series, series), "%d series of a pair", series)
		}
	}
}
