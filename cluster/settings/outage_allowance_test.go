// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

func TestAllowance(t *testing.T) {
	const s, m, h, day = time.Second, time.Minute, time.Hour, 24 * time.Hour
	type span [2]time.Duration
	for name, c := range map[string]struct {
		outages    []span
		alive, now time.Duration
		want       time.Duration
	}{
		"no outage":                  {nil, 0, 5 * s, 0},
		"a failover":                 {[]span{{0, 20 * s}}, m, m, 0},
		"not recorded yet":           {nil, 0, 5 * h, 5 * h},
		"rounded up":                 {[]span{{0, 61 * s}}, 61 * s, 62 * s, 2 * m},
		"a short outage lasts":       {[]span{{0, m}}, h, h, m},
		"a short outage is over":     {[]span{{0, m}}, h + m, h + m, 0},
		"senders are catching up":    {[]span{{0, 5 * h}}, 10*h - s, 10*h - s, 5 * h},
		"senders have caught up":     {[]span{{0, 5 * h}}, 10 * h, 10 * h, 0},
		"another during catch-up":    {[]span{{0, 5 * h}, {6 * h, 9 * h}}, 15 * h, 15 * h, 7 * h},
		"another is not recorded":    {[]span{{0, 5 * h}}, 6 * h, 9 * h, 7 * h},
		"another after catch-up":     {[]span{{0, 2 * h}, {5 * h, 6 * h}}, 6 * h, 6 * h, h},
		"a failover during catch-up": {[]span{{0, 5 * h}, {6 * h, 6*h + 12*s}}, 7 * h, 7 * h, 5 * h},
		"a month":                    {[]span{{0, 30 * day}}, 31*day - s, 31*day - s, maxAllowance},
		"a day after a month":        {[]span{{0, 30 * day}}, 31 * day, 31 * day, 0},
		"a clock was ahead":          {[]span{{0, 365 * day}}, m, m, 0},
		"a heartbeat is ahead":       {nil, 365 * day, m, 0},
		"the first outage ages out":  {[]span{{0, 5 * day}, {5*day + 20*h, 5*day + 26*h}}, 5*day + 31*h, 5*day + 31*h, 6 * h},
	} {
		start := time.Unix(1_700_000_000, 0)
		r := outageRecord{Alive: start.Add(c.alive)}
		for _, o := range c.outages {
			r.Outages = append(r.Outages, outage{From: start.Add(o[0]), To: start.Add(o[1])})
		}
		require.Equal(t, c.want, r.allowance(start.Add(c.now), start.UnixMilli()), name)
		require.Zero(t, r.allowance(start.Add(c.now), start.Add(-30*day).UnixMilli()), "%s, with only old samples", name)
	}
	require.Zero(t, outageRecord{}.allowance(time.Now(), math.MinInt64), "a new cluster")
}

func TestWithAllowance(t *testing.T) {
	for configured, want := range map[time.Duration]time.Duration{
		0: 0, time.Minute: 4 * time.Hour, time.Hour: 4 * time.Hour, 2 * time.Hour: 5 * time.Hour, math.MaxInt64: math.MaxInt64,
	} {
		s := entry.Settings{OutOfOrderWindow: configured}
		widened := withAllowance(s, 3*time.Hour)
		require.Equal(t, want, widened.OutOfOrderWindow)
		require.Equal(t, widened, withAllowance(widened, 3*time.Hour))
		require.Equal(t, s, withAllowance(widened, 0))
	}
}

func TestWidenedWindowIsNoVote(t *testing.T) {
	configured := entry.Settings{ClusterID: "id", OutOfOrderWindow: time.Hour}
	widened := withAllowance(configured, 3*time.Hour)
	own := protocol.Settings{OutOfOrderWindow: time.Hour}
	split := Poll{Voters: 3, Values: []protocol.Settings{own, {OutOfOrderWindow: 2 * time.Hour}}}
	require.Equal(t, configured, split.Decide(widened, 0))
	require.Equal(t, split.FlagsInEffect(nil, configured), split.FlagsInEffect(nil, widened))
	require.Empty(t, split.Differences(own, configured.ExternalLabels, widened))
}
