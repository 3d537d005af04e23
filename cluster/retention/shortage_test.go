// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/disk/blockspace"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// request lets the first voter ask for space, and runs the leader for ten minutes. By default, the
// blocks of that voter end at its cutoff, and where the leader's do.
func (c *fakeCluster) request(r protocol.SpaceRequest) {
	if r.BlockEnds == nil {
		r.BlockEnds = append(blockspace.EndsOf(c.f.Storage().BlockMetas(), c.f.Cutoff()), r.Cutoff)
		slices.Sort(r.BlockEnds)
	}
	text, err := json.Marshal(r)
	require.NoError(c, err)
	c.votes[0].Report.Told = map[string]json.RawMessage{protocol.SpaceRequestAttr.Name(): text}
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
			c.request(protocol.SpaceRequest{MaxBytes: math.MaxInt64, Cutoff: c.ago(x.needed)})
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
		c.request(protocol.SpaceRequest{MaxBytes: fits, Cutoff: c.ago(11 * day)})
		require.LessOrEqual(t, c.f.Storage().BlocksSize(), fits)
		require.Less(t, c.f.Cutoff(), c.ago(2*day))
	})
}

func TestPurgeUnderAPolicyWaitsForTheRequester(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.withLongRule()
		c.load(shortRule)
		r := protocol.SpaceRequest{MaxBytes: math.MaxInt64, Cutoff: c.ago(11 * day)}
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

// withLargeBlocks stores 12 days, and compacts them. It returns the age of each block's start.
func (c *fakeCluster) withLargeBlocks(v settings.RetentionVote) (starts []time.Duration) {
	c.configure(v)
	c.pass(day) // A new policy has an undo window.
	c.write(12*day, 0)
	c.run(0)
	c.compact()
	for _, b := range c.f.Storage().BlockMetas() {
		starts = append(starts, c.start.Sub(time.UnixMilli(b.MinTime)))
	}
	require.Greater(c, starts[2]-starts[3], day)
	return starts
}

// Removing a part of a block would free nothing.
func TestShortageKeepsAPartlyHiddenBlock(t *testing.T) {
	const otherSeries = "rules: [{match: n, retention: 1h}]"
	for name, shortage := range map[string]func(*fakeCluster){
		"one voter": func(c *fakeCluster) { c.request(protocol.SpaceRequest{Cutoff: c.ago(0)}) },
		"a low majority": func(c *fakeCluster) {
			for i := range c.votes {
				c.votes[i].Report.Disk = "low"
			}
			c.run(30 * time.Minute)
		},
	} {
		for _, hasPolicy := range []bool{false, true} {
			simulate(t, func(c *fakeCluster) {
				retention := func(age time.Duration) settings.RetentionVote {
					v := voter(age, 0)
					if hasPolicy {
						v.Retention.Policy = c.withPolicy(otherSeries).Retention.Policy
					}
					return v
				}
				starts := c.withLargeBlocks(retention(30 * day))
				c.configure(retention(starts[3] + 3*time.Hour))
				shortage(c)
				c.configure(retention(30 * day))
				c.requireOldest(starts[2], fmt.Sprint(name, ", with a policy: ", hasPolicy))
			})
		}
	}
}

func TestSizeLimitKeepsAPartlyHiddenBlock(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		long := voter(30*day, 0)
		starts := c.withLargeBlocks(long)
		c.configure(voter(starts[2]-time.Hour, 0))
		c.finishPurge(c.f.Storage().BlockMetas()[1].MaxTime)
		c.configure(long)
		c.requireOldest(starts[2], "two blocks were enough")
	})
}

// Each node compacts its own blocks, so the leader's blocks do not show what a purge would free.
func TestPurgeFollowsTheBlocksOfTheRequester(t *testing.T) {
	for left, ends := range map[time.Duration][]time.Duration{12 * day: {day}, 7 * day: {9 * day, 7 * day, day}} {
		simulate(t, func(c *fakeCluster) {
			long := voter(20*day, 0)
			c.withHistory(long)
			c.configure(voter(5*day, 0))
			r := protocol.SpaceRequest{Cutoff: c.ago(day)}
			for _, age := range ends {
				r.BlockEnds = append(r.BlockEnds, c.ago(age))
			}
			c.votes[0].Report.AppliedIndex = math.MaxUint32
			c.request(r)
			c.configure(long)
			c.requireOldest(left, "the last block of the requester is not entirely hidden")
		})
	}
}

func TestPartlyHiddenBlockIsLoggedOnce(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		starts := c.withLargeBlocks(voter(30*day, 0))
		short := voter(starts[3]+3*time.Hour, 0)
		c.configure(short)
		short.Report.Disk = "low"
		var log string
		for range 10 {
			log += c.warningsOf(three(short))
		}
		require.Equal(t, 1, strings.Count(log, "the oldest block has not expired entirely"))
	})
}
