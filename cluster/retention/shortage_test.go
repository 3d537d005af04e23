// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"encoding/json"
	"log/slog"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/internal/disk/blockspace"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// request lets the first voter ask for space, and runs the leader for ten minutes.
func (c *fakeCluster) request(r blockspace.Request) {
	text, err := json.Marshal(r)
	require.NoError(c, err)
	c.votes[0].Report.Told = map[string]json.RawMessage{blockspace.RequestAttr.Name(): text}
	c.run(10 * time.Minute)
}

func TestOneVoterGetsTheSpaceThatItNeeds(t *testing.T) {
	long, short := voter(20*day, 0), voter(5*day, 0)
	for name, x := range map[string]struct {
		votes        []votes
		needed, left time.Duration
	}{
		"only as much as is needed": {[]votes{three(short)}, 10 * day, 10 * day},
		"no visible sample":         {[]votes{three(short)}, day, 5 * day},
		"only its own flag":         {[]votes{{short, long, long}}, day, 12 * day},
		"half reverted":             {[]votes{three(short), {short, long, absent}}, day, 12 * day},
	} {
		simulate(t, func(c *fakeCluster) {
			c.withHistory(long)
			for _, c.votes = range x.votes {
				c.run(0)
			}
			// The voter never applies the purge.
			c.request(blockspace.Request{MaxBytes: math.MaxInt64, Cutoff: c.ago(x.needed)})
			c.configure(long)
			c.requireOldest(x.left, name)
		})
	}
}

func TestLowFollowerGetsSpaceToCatchUp(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.withHistory(voter(20*day, 0))
		c.configure(voter(day, 0))
		fits := c.f.Storage().BlocksSize() / 2
		c.request(blockspace.Request{MaxBytes: fits, Cutoff: c.ago(11 * day)})
		require.LessOrEqual(t, c.f.Storage().BlocksSize(), fits)
		require.Less(t, c.f.Cutoff(), c.ago(2*day))
	})
}

func TestPurgeUnderAPolicyWaitsForTheRequester(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.withLongRule()
		c.load(shortRule)
		r := blockspace.Request{MaxBytes: math.MaxInt64, Cutoff: c.ago(11 * day)}
		for i := range 3 {
			c.request(r)
			require.Equal(t, i+1, c.entries[entry.KindPurge])
			r.Purged, _ = c.f.FinishedPurge()
		}
	})
}

func TestSizeLimitFollowsTheVolume(t *testing.T) {
	var log strings.Builder
	volume := blockspace.Volume{Size: 1600, MinFree: 100, Log: 10}
	size := &fittedSize{
		limits: func() (time.Duration, int64) { return 0, 1500 },
		volume: func() blockspace.Volume { return volume },
		logger: slog.New(slog.NewTextHandler(&log, nil)),
	}
	for range 2 {
		require.EqualValues(t, 1300, size.bytes())
	}
	require.Equal(t, 1, strings.Count(log.String(), "Lowered the retention size"))
	for _, volume.Size = range []int64{3200, 800} {
		require.EqualValues(t, 1500, size.bytes())
	}
	require.Contains(t, log.String(), "exceeds the volume")
}
