// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package hapair

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A span is a time range that excludes its end.
type span struct{ start, end time.Time }

func (s span) contains(t time.Time) bool { return !t.Before(s.start) && t.Before(s.end) }

func (s span) String() string { return clock(s.start) + " to " + clock(s.end) }

// clock formats t as in the servers' logs.
func clock(t time.Time) string { return t.UTC().Format("15:04:05.000") }

func sleepUntil(t time.Time) { time.Sleep(time.Until(t)) }

type sample struct {
	at    time.Time
	value string
}

// samples returns the stored samples of one series, without stale markers.
func (m machine) samples(t *testing.T, selector string) []sample {
	c := m.Client()
	defer c.Close()
	result, err := c.Query(t.Context(), selector+"[1h]", time.Now().UnixMilli())
	require.NoError(t, err)
	require.Len(t, result.Series, 1, "%s on %s", selector, m.Name)
	var samples []sample
	for _, p := range result.Series[0].Points {
		seconds, err := p.T.Float64()
		require.NoError(t, err)
		samples = append(samples, sample{time.UnixMilli(int64(math.Round(seconds * 1000))), p.Value})
	}
	return samples
}

func (m machine) up(t *testing.T, instance string) []sample {
	return m.samples(t, fmt.Sprintf("up{instance=%q}", instance))
}

// scrapes returns a sample with the value 1 for each successful scrape of a target. The scrapes that
// an island adds to the failed ones of the cluster leave up at 0, so siteJob needs another metric.
func (m machine) scrapes(t *testing.T, j job, instance string) []sample {
	if j != siteJob {
		return m.up(t, instance)
	}
	samples := m.samples(t, fmt.Sprintf("node_load1{instance=%q}", instance))
	for i := range samples {
		samples[i].value = "1"
	}
	return samples
}

// jitter is how much earlier than the typical sample a punctual one can be.
const jitter = 250 * time.Millisecond

// A schedule divides time into the intervals of a target or rule group.
type schedule struct {
	origin   time.Time // The start of any interval.
	interval time.Duration
}

// scheduleOf infers a schedule from the median offset of the samples, because most are punctual.
func scheduleOf(samples []sample, interval time.Duration) schedule {
	deviation := func(from sample) (sum time.Duration) {
		for _, s := range samples {
			distance := s.at.Sub(from.at)
			sum += (distance - distance.Round(interval)).Abs()
		}
		return sum
	}
	median := slices.MinFunc(samples, func(a, b sample) int { return cmp.Compare(deviation(a), deviation(b)) })
	return schedule{origin: median.at.Add(-jitter), interval: interval}
}

// next returns the first start of an interval at or after t.
func (s schedule) next(t time.Time) time.Time {
	wait := s.origin.Sub(t) % s.interval
	if wait < 0 {
		wait += s.interval
	}
	return t.Add(wait)
}

// intervals returns the intervals that start in the window.
func (s schedule) intervals(window span) []span {
	var intervals []span
	for start := s.next(window.start); window.contains(start); start = start.Add(s.interval) {
		intervals = append(intervals, span{start, start.Add(s.interval)})
	}
	return intervals
}
