// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"math"
	"strconv"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage"
)

func TestIndexesShrinkAfterBurst(t *testing.T) {
	var tracker Tracker
	var members []*Member
	for i := range 1000 {
		members = append(members, tracker.Join(labels.FromStrings("__name__", "m_bucket", "le", "1", "pod", strconv.Itoa(i)), 0, 0))
	}
	for _, m := range members[1:] {
		tracker.Remove(m)
	}
	tracker.Compact()
	require.Less(t, cap(tracker.families), 10)
	require.Len(t, tracker.byName["m"], 1)
	require.Less(t, cap(tracker.byName["m"]), 10)
	require.Same(t, members[0], tracker.Find(members[0].Labels))
}

// The elected replica crashes, and the standby then ends the series. See "End of a series".
func TestMarkerOfStandbyWaitsForUnknownInterval(t *testing.T) {
	const every, start = 15_000, 1_000_000_000
	markerDelay := func(scrapes int64) int64 {
		d := newDriver(false)
		send := func(by Replica, at int64, v float64) {
			d.observe(arrival{Sample: storage.Sample{T: at, V: v}, at: at, series: 1, by: by})
		}
		for i := range scrapes {
			send(1, start+i*every, 1)
			send(2, start+i*every+6000, 1)
		}
		end := start + scrapes*every + 6000
		send(2, end, math.Float64frombits(value.StaleNaN))
		for delay := int64(sweepPeriod); delay < 4*lookback; delay += sweepPeriod {
			if len(d.sweep(end+delay)) > 0 {
				return delay
			}
		}
		return math.MaxInt64
	}
	require.LessOrEqual(t, markerDelay(2), int64(90_000))
	require.Greater(t, markerDelay(1), int64(lookback))
	require.Less(t, markerDelay(1), int64(4*lookback), "the marker is stored in the end")
}
