// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// Samples are dropped only as far as a majority needs to get within its size limit.
func TestMajoritySizeCutoff(t *testing.T) {
	for _, tc := range []struct {
		needed []int64 // Cutoff per voter. 0 is within its limit, and -1 does not respond.
		want   int64
	}{
		{nil, storage.NoTime},
		{[]int64{0}, storage.NoTime},
		{[]int64{5}, 5},
		{[]int64{0, 5}, storage.NoTime},
		{[]int64{3, 5}, 3},
		{[]int64{0, 0, 1000}, storage.NoTime},
		{[]int64{0, 5, 1000}, 5},
		{[]int64{4, 5, 1000}, 5},
		{[]int64{4, -1, 1000}, 4},
		{[]int64{-1, -1, 1000}, storage.NoTime},
		{[]int64{1, 2, 3, 4}, 2},
		{[]int64{1, 2, 3, 4, 5}, 3},
		{[]int64{0, 0, 3, 4, 5}, 3},
	} {
		v := make(votes, len(tc.needed))
		for i, c := range tc.needed {
			if c >= 0 {
				v[i] = voter(0, 1)
			}
			if c > 0 {
				v[i] = exceeding(v[i], c)
			}
		}
		require.Equal(t, tc.want, v.sizeCutoff(), "%v", tc.needed)
	}
}

func TestCutoffFollowsRetentionTime(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.write(20*day, 0)
		for _, step := range []struct {
			why   string
			votes votes
			want  time.Duration
		}{
			{"one short retention", votes{voter(time.Minute, 0), voter(10*day, 0), voter(10*day, 0)}, 10 * day},
			{"one long retention", votes{voter(90*day, 0), voter(10*day, 0), voter(10*day, 0)}, 10 * day},
			{"an absent voter does not lower", votes{voter(90*day, 0), voter(10*day, 0), absent}, 10 * day},
			{"an absent voter does not raise", votes{voter(day, 0), voter(10*day, 0), absent}, 10 * day},
			{"no majority", votes{voter(0, 0), absent, absent}, 10 * day},
			{"a tie", votes{voter(day, 0), voter(day, 0), voter(0, 0), voter(0, 0)}, 10 * day},
			{"raised by a majority", votes{voter(90*day, 0), voter(30*day, 0), absent}, 30 * day},
			{"shortened again", three(voter(5*day, 0)), 5 * day},
		} {
			c.votes = step.votes
			c.run(0)
			c.pass(day)
			c.requireCutoff(step.want, step.why)
		}
		c.votes = three(voter(0, 0))
		c.run(time.Hour)
		require.Equal(t, storage.NoTime, c.f.Cutoff())
		require.Equal(t, 2, c.entries[entry.KindLowerCutoff])
	})
}

func TestWrongClockDoesNotLowerCutoff(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.write(20*day, 0)
		c.votes = three(voter(10*day, 0))
		for _, c.skew = range []time.Duration{0, -5 * day, 5 * day} {
			c.run(0)
			c.requireCutoff(10*day, c.skew.String())
		}
	})
}

func TestCutoffOfSizeLimitIsLoweredOnlyWithTheLimit(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.write(20*day, 0)
		c.votes = three(exceeding(voter(10*day, 1000), c.ago(5*day)))
		c.run(0)
		c.elect()
		for why, v := range map[string]votes{
			"within the limit again": three(voter(10*day, 1000)),
			"only the time raised":   three(voter(30*day, 1000)),
			"one limit raised":       {voter(10*day, 5000), voter(10*day, 1000), absent},
		} {
			c.votes = v
			c.run(time.Minute)
			c.requireCutoff(5*day, why)
		}
		c.votes = three(voter(10*day, 2000))
		c.run(0)
		c.requireCutoff(10*day, "the size limit was raised")
		c.votes = three(voter(30*day, 2000))
		c.run(0)
		c.requireCutoff(30*day, "the size limit has not set this cutoff")
	})
}

// A leader without a bucket drops nothing while the bucket of the others is not in Settings yet.
func TestLeaderWithoutBucket(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.write(20*day, 0)
		without := exceeding(voter(2*day, 1), c.ago(day))
		for _, c.votes = range []votes{
			{without, withBucket(without), withBucket(without)},
			{without, withBucket(without), absent},
		} {
			c.run(time.Minute)
			c.requireCutoff(20*day, "all samples stay")
		}
		olderRelease := settings.RetentionVote{Responded: true, Report: without.Report}
		c.votes = votes{without, withBucket(without), olderRelease}
		c.run(0)
		c.requireCutoff(day, "a majority has no bucket")
		require.Zero(t, c.lostTime())
	})
}

// Neither limit drops samples while uploads make progress, no matter how old the samples are.
func TestLimitsWaitForSlowUploads(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.write(14*day, 0)
		c.votes = three(withBucket(exceeding(voter(time.Hour, 1), c.ago(day))))
		c.uploadedTo(0)
		for at := 14 * day; at > 11*day; at -= 2 * time.Hour {
			c.run(50 * time.Minute)
			c.requireCutoff(at, "the cutoff follows the uploads")
			c.uploadedTo(c.ago(at - 2*time.Hour))
		}
		require.Zero(t, c.lostTime())
	})
}

func TestOutOfOrderWindowIsNoStall(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.setWindow(7 * day)
		c.write(12*day, 0)
		c.votes = three(withBucket(voter(time.Hour, 0)))
		c.uploadedTo(c.ago(7 * day))
		c.run(25 * time.Hour)
		c.requireCutoff(7*day, "samples in the window stay")
		require.Zero(t, c.metric("deucalion_retention_upload_stall_seconds"))

		c.write(-time.Hour, -4*time.Hour)
		c.votes = three(lowOnSpace(c.votes[0]))
		c.run(2 * time.Hour)
		c.requireCutoff(7*day-4*time.Hour, "a stall drops only samples that could have been uploaded")
		require.Equal(t, 4*time.Hour, c.lostTime())
	})
}

func TestStallForcesSizeLimit(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.write(10*day, 0)
		c.uploadedTo(c.ago(9 * day))
		within := withBucket(voter(0, 1000))
		c.votes = three(within)
		c.run(2 * time.Hour)

		// The hour starts when the limit is exceeded, so that the alert precedes the drop.
		c.votes = three(exceeding(within, c.ago(8*day)))
		c.run(40 * time.Minute)
		c.elect()
		c.run(19 * time.Minute)
		c.requireCutoff(9*day, "only uploaded samples are dropped")
		require.EqualValues(t, 1, c.metric("deucalion_retention_size_waiting_for_upload"))
		c.run(time.Minute)
		c.requireCutoff(8*day, "after an hour")
		require.Equal(t, day, c.lostTime())
	})
}

func TestLowDisksForceSizeLimit(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.setWindow(30 * day)
		c.write(10*day, 0)
		c.uploadedTo(0)
		c.votes = three(withBucket(exceeding(voter(0, 1000), c.ago(8*day))))
		c.votes[0].Report.Disk = "critical"
		c.run(2 * time.Hour)
		c.requireCutoff(30*day, "one full disk")
		c.votes[1].Report.Disk = "low"
		c.run(0)
		c.requireCutoff(8*day, "a majority of full disks")
		require.Equal(t, 2*day, c.lostTime())
	})
}
