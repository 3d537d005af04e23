// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// configure gives all nodes the same settings, and runs the leader and all compactions.
func (c *fakeCluster) configure(v settings.RetentionVote) {
	c.votes = three(v)
	c.pass(0)
}

// withHistory stores one sample per day for 12 days.
func (c *fakeCluster) withHistory(v settings.RetentionVote) {
	c.configure(v)
	for d := 12 * day; d >= 0; d -= day {
		c.write(d, d)
	}
	c.run(0)
	c.compact()
}

func withUndoWindow(v settings.RetentionVote, window time.Duration) settings.RetentionVote {
	v.Retention.UndoWindow = window
	return v
}

func archiving(local, bucket time.Duration) settings.RetentionVote {
	v := withBucket(voter(local, 0))
	v.BucketRetention = bucket
	return v
}

func TestRevertRetentionTime(t *testing.T) {
	short := voter(5*day, 0)
	for name, x := range map[string]struct {
		meanwhile func(*fakeCluster)
		left      time.Duration
	}{
		"in time":            {func(c *fakeCluster) { c.pass(day - time.Second) }, 12 * day},
		"too late":           {func(c *fakeCluster) { c.pass(day) }, 5 * day},
		"one clock is ahead": {func(c *fakeCluster) { c.skew = 3 * day; c.pass(time.Hour) }, 12 * day},
		"all nodes are down": {func(*fakeCluster) { time.Sleep(9 * day) }, 12 * day},
		"half reverted": {func(c *fakeCluster) {
			c.votes = votes{short, voter(0, 0), absent}
			c.pass(2 * day)
			c.requireOldest(5*day, "no majority has reverted it")
		}, 12 * day},
		"the window is disabled": {func(c *fakeCluster) { c.configure(withUndoWindow(short, -1)); c.pass(time.Hour) }, 12 * day},
		"a second change has its own window": {func(c *fakeCluster) {
			c.pass(day / 2)
			c.configure(voter(2*day, 0))
			c.pass(day / 2)
			c.requireOldest(2*day, "the second change")
		}, 5 * day},
		"many changes": {func(c *fakeCluster) {
			for d := 20 * time.Hour; d > 0; d -= time.Hour {
				c.configure(voter(d, 0))
			}
		}, 12 * day},
		"tombstone cleanup": {func(c *fakeCluster) {
			_, err := c.Propose(c.Context(), entry.EncodeClean("c"))
			require.NoError(c, err)
		}, 5 * day},
		"a size limit takes the oldest": {func(c *fakeCluster) { c.finishPurge(c.ago(11 * day)) }, 11 * day},
	} {
		for _, right := range []settings.RetentionVote{voter(20*day, 0), voter(0, 1<<40)} {
			simulate(t, func(c *fakeCluster) {
				c.withHistory(right)
				c.configure(short)
				c.requireOldest(5*day, name)
				x.meanwhile(c)
				c.configure(right)
				c.requireOldest(x.left, name)
			})
		}
	}
}

func TestLengthOfUndoWindow(t *testing.T) {
	for _, x := range []struct{ before, after, want time.Duration }{{0, 0, 3 * day}, {9 * day, 0, 9 * day}, {day, -1, day}, {-1, -1, 0}} {
		simulate(t, func(c *fakeCluster) {
			c.withHistory(withUndoWindow(voter(20*day, 0), x.before))
			c.configure(withUndoWindow(voter(5*day, 0), x.after))
			require.Equal(t, max(x.want, 2*day), c.f.RetentionState().DeletionDelay())
			for range x.want / day {
				c.requireCutoff(20*day, "during the window")
				c.pass(day)
			}
			c.requireCutoff(5*day, "after the window")
		})
	}
}

func TestRestartsBesideAnOddNodeOpenNoWindow(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		usual := archiving(5*day, 9*day)
		c.withHistory(usual)
		for _, odd := range []settings.RetentionVote{voter(0, 0), archiving(0, 0), withUndoWindow(archiving(day, day), -1), absent} {
			for _, c.votes = range []votes{{usual, odd, absent}, {usual, odd, usual}} {
				c.pass(time.Hour)
			}
		}
		require.Equal(t, 1, c.entries[entry.KindRetention])
	})
}

func TestShorterRetentionWithBucket(t *testing.T) {
	for name, x := range map[string]struct {
		before, after          settings.RetentionVote
		cutoff, served, bucket time.Duration
	}{
		"the bucket has the samples": {archiving(10*day, 0), archiving(2*day, 0), 2 * day, 2 * day, expiry.Forever},
		"both are shortened":         {archiving(10*day, 30*day), archiving(2*day, 3*day), 2 * day, 2 * day, 30 * day},
		"only the nodes have them":   {archiving(10*day, 4*day), archiving(2*day, 4*day), 10 * day, 4 * day, 4 * day},
		"the new bucket is short":    {voter(10*day, 0), archiving(2*day, 4*day), 10 * day, 4 * day, 4 * day},
		"the bucket is forgotten":    {archiving(10*day, 30*day), voter(2*day, 0), 10 * day, 2 * day, 30 * day},
	} {
		simulate(t, func(c *fakeCluster) {
			c.uploadedTo(c.ago(0))
			c.withHistory(x.before)
			c.configure(x.after)
			c.requireCutoff(x.cutoff, name)
			c.requireOldest(x.served, name)
			require.Equal(t, x.bucket, c.f.RetentionState().KeptInBucket(), name)
			c.pass(day)
			c.requireCutoff(2*day, name)
		})
	}
}

func TestStalledUploadsKeepThePreviousRetention(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.uploadedTo(0)
		c.withHistory(archiving(20*day, 0))
		c.run(25 * time.Hour)
		c.configure(archiving(time.Hour, 0))
		c.requireOldest(12*day, "only the nodes have the samples")
	})
}

// withUnrecordedHistory is like withHistory, as a release leaves it that records no retention times.
func (c *fakeCluster) withUnrecordedHistory(kept time.Duration) {
	for d := 12 * day; d >= 0; d -= day {
		c.write(d, d)
	}
	if kept > 0 {
		_, err := c.Propose(c.Context(), entry.EncodeCutoff(c.ago(kept)))
		require.NoError(c, err)
	}
	c.compact()
}

func TestFlagIsForgottenInTheUpgrade(t *testing.T) {
	for _, right := range []settings.RetentionVote{voter(20*day, 0), voter(0, 1<<40), voter(5*day, 0)} {
		simulate(t, func(c *fakeCluster) {
			c.withUnrecordedHistory(right.Retention.Time)
			c.elect()
			c.configure(voter(5*day, 0))
			c.requireOldest(5*day, "all nodes are upgraded")
			if right.Retention.Time == 5*day {
				require.Nil(t, c.f.RetentionState().Grace, "nothing has changed")
				return
			}
			c.configure(right)
			c.requireOldest(12*day, "reverted")
		})
	}
}

func TestFirstConfigurationCanBeUndone(t *testing.T) {
	for history, isChange := range map[time.Duration]bool{12 * day: true, 6 * day: false} {
		simulate(t, func(c *fakeCluster) {
			c.run(0) // No node votes.
			for d := history; d >= 0; d -= day {
				c.write(d, d)
			}
			c.votes = three(voter(5*day, 0)) // Unlike configure, this keeps the leader.
			c.run(0)
			c.compact()
			c.requireOldest(5*day, "pushed")
			if !isChange {
				require.Nil(t, c.f.RetentionState().Grace, "a Prometheus has such samples too")
				return
			}
			c.configure(voter(20*day, 0))
			c.requireOldest(history, "corrected")
		})
	}
}

func TestOutageInTheUpgradeIsNoChange(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.withUnrecordedHistory(5 * day)
		time.Sleep(day)
		c.elect()
		c.write(-day, -day)
		c.votes = three(voter(5*day, 0))
		c.run(0)
		require.Nil(t, c.f.RetentionState().Grace)
	})
}

// The nodes never report a finished purge, as if a rewrite did not fit on their disks.
func TestLowDisksEndTheWindowInSteps(t *testing.T) {
	for _, x := range [][2]settings.RetentionVote{{voter(20*day, 0), voter(2*day, 0)}, {archiving(20*day, 4*day), archiving(2*day, 4*day)}} {
		simulate(t, func(c *fakeCluster) {
			c.uploadedTo(c.ago(0))
			c.withHistory(x[0])
			x[1].Report.Disk = "low"
			c.configure(x[1])
			c.run(taskInterval)
			require.InDelta(t, c.ago(10*day), c.f.Cutoff(), float64(day.Milliseconds()), "the oldest quarter")
			c.run(30 * time.Minute)
			require.Equal(t, c.ago(2*day), c.f.Storage().StartTime(), "the disks stay low")
		})
	}
}

func TestBucketIsShortenedInTheUpgrade(t *testing.T) {
	for want, v := range map[string]settings.RetentionVote{
		"removed objstore.config-file":                voter(2*day, 0),
		"shortened objstore.retention from 30d to 3d": archiving(2*day, 3*day),
		"": archiving(2*day, 30*day),
	} {
		simulate(t, func(c *fakeCluster) {
			_, err := c.Propose(c.Context(), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level, Bucket: true, BucketRetention: 30 * day}))
			require.NoError(t, err)
			c.uploadedTo(c.ago(0))
			c.withUnrecordedHistory(2 * day)
			c.elect()
			c.setWindow(0) // The settings no longer show the earlier bucket.
			c.votes = three(v)
			c.run(0)
			require.Equal(t, want, strings.Join(c.f.RetentionState().Reductions(), "; "))
		})
	}
}

func TestNewSizeLimitIsLogged(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.withHistory(voter(0, 0))
		require.Contains(t, c.warningsOf(three(exceeding(voter(0, 1000), c.ago(9*day)))), "from=1999-12-20T00:00:00Z to=1999-12-23T00:00:00Z")
		require.Empty(t, c.warningsOf(three(exceeding(voter(0, 1000), c.ago(8*day)))), "the limit is unchanged")
		require.NotEmpty(t, c.warningsOf(three(exceeding(voter(0, 10), c.ago(day)))))
	})
}

func TestChangeIsLoggedWithItsRange(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		right := voter(20*day, 0)
		c.withHistory(right)
		require.Contains(t, c.warningsOf(three(voter(5*day, 0))),
			`from 20d to 5d" from=1999-12-12T00:00:00Z to=1999-12-27T00:00:00Z undo_until=2000-01-02T00:00:00Z`)
		require.Empty(t, c.warningsOf(three(right)))
		require.NotEmpty(t, c.warningsOf(three(c.withPolicy(shortRule))))
		require.Empty(t, c.warningsOf(three(right)), "a revert is no mistake")
	})
}
