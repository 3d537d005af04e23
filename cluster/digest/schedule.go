// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package digest

import (
	"context"
	"math"
	"time"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// schedule is the leader task that starts periodic comparisons. It measures the interval from the
// last report that this node received, so that a leader change neither adds nor skips a comparison.
func (c *Comparer) schedule(ctx context.Context) error {
	last, before := c.outcomes.scheduled()
	if last.IsZero() {
		last = c.started
	}
	if time.Since(last) < c.Interval || len(c.Cluster.Servers()) < 2 ||
		c.Cluster.CheckFormatLevel(entry.EncodeDigest(entry.Digest{})) != nil {
		return nil
	}
	_, err := c.digest(ctx, c.ranges(time.Now(), before), true)
	return err
}

// ranges returns the time ranges for a scheduled comparison: the complete partitions added during
// the last interval, and one older day in rotation. If there are no samples, it returns nil and
// only the tables are compared.
func (c *Comparer) ranges(now time.Time, before []entry.TimeRange) []entry.TimeRange {
	maxT := c.FSM.MaxTime()
	start, err := c.FSM.StartTime()
	if maxT == math.MinInt64 || err != nil || start == math.MaxInt64 {
		return nil
	}
	window := max(c.FSM.Settings().OutOfOrderWindow, minSampleAge)
	return planDigest(start, maxT-window.Milliseconds(), c.Interval, before, now)
}

const (
	digestPartition = int64(2 * time.Hour / time.Millisecond)
	digestDay       = int64(24 * time.Hour / time.Millisecond)
	// minSampleAge is the minimum age of compared samples, so that few samples arrive in a range
	// after it has been compared.
	minSampleAge = time.Hour
	// maxPartitions limits the length of the newest range in one comparison.
	maxPartitions = 12
)

// planDigest chooses the ranges to compare from [start, end). before holds the ranges of the
// previous comparison, and the rotating day moves one day back from there.
func planDigest(start, end int64, interval time.Duration, before []entry.TimeRange, now time.Time) []entry.TimeRange {
	end = floorTo(end, digestPartition)
	if end <= start {
		return nil
	}
	parts := min(maxPartitions, 1+(interval.Milliseconds()-1)/digestPartition)
	newest := entry.TimeRange{Mint: max(floorTo(start, digestPartition), end-parts*digestPartition), Maxt: end - 1}
	out := []entry.TimeRange{newest}
	if newest.Mint <= start {
		return out
	}
	first, last := floorTo(start, digestDay), floorTo(newest.Mint-1, digestDay)
	// Without a previous comparison, derive the day from the clock. Otherwise a cluster that
	// restarts every day would always check the same days.
	day := last
	if n := (last-first)/digestDay + 1; n > 1 {
		day -= (now.UnixMilli() / max(1, interval.Milliseconds())) % n * digestDay
	}
	if len(before) > 1 {
		day = floorTo(before[1].Mint, digestDay) - digestDay
		if day < first || day > last {
			day = last
		}
	}
	return append(out, entry.TimeRange{Mint: day, Maxt: min(day+digestDay, end) - 1})
}

func floorTo(t, unit int64) int64 {
	r := t % unit
	if r < 0 {
		r += unit
	}
	return t - r
}
