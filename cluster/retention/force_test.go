// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/settings"
)

func lowOnSpace(v settings.RetentionVote) settings.RetentionVote {
	v.Report.Disk = "low"
	return v
}

// asking makes a voter, whose blocks each span a day, ask for a cutoff to free its disk.
func (c *fakeCluster) asking(v settings.RetentionVote, cutoff time.Duration) settings.RetentionVote {
	r := protocol.SpaceRequest{Cutoff: c.ago(cutoff)}
	for d := 10 * day; d >= 0; d -= day {
		r.BlockEnds = append(r.BlockEnds, c.ago(d))
	}
	text, err := json.Marshal(r)
	require.NoError(c, err)
	v.Report.Told = map[string]json.RawMessage{protocol.SpaceRequestAttr.Name(): text}
	return v
}

func TestStallDropsOnlyWhatAMajorityOfDisksNeeds(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.write(10*day, 0)
		c.uploadedTo(0)
		v := archiving(36*time.Hour, 0)
		c.votes = three(v)
		c.run(2 * day)
		c.requireCutoff(10*day, "the disks have space")
		require.Zero(t, c.lostTime())

		for _, step := range []struct {
			why   string
			votes votes
			want  time.Duration
		}{
			{"one full disk", votes{c.asking(lowOnSpace(v), day), v, v}, 10 * day},
			{"the need of a majority", votes{c.asking(v, 9*day), c.asking(v, 5*day), v}, 9 * day},
			{"whole blocks outside the retention", three(c.asking(lowOnSpace(v), 0)), 2 * day},
		} {
			c.votes = step.votes
			c.run(5 * time.Minute)
			c.requireCutoff(step.want, step.why)
			require.Equal(t, 10*day-step.want, c.lostTime(), step.why)
		}
	})
}

func TestDisksThatStayLowDropExpiredSamples(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		// Of the samples outside the retention, three days and then 3.5 days are not uploaded. A gap
		// and an uploaded day lie between them.
		c.write(400*day, 397*day+time.Hour)
		c.write(5*day+6*time.Hour, 0)
		c.needed = func() int64 {
			cutoff := c.f.Cutoff()
			if cutoff >= c.ago(5*day+6*time.Hour) {
				return max(cutoff, c.ago(4*day+6*time.Hour))
			}
			return 0
		}
		v := archiving(18*time.Hour, 0)
		c.votes = three(lowOnSpace(v))
		c.run(30 * time.Minute)
		time.Sleep(3 * day) // The cluster is shut down.
		c.elect()
		c.skew = 100 * day
		c.run(29 * time.Minute)
		c.requireCutoff(400*day, "an upload may still free the space")
		require.Equal(t, (59 * time.Minute).Seconds(), c.metric("deucalion_retention_upload_stall_seconds"))

		c.votes = three(v)
		c.run(time.Hour)
		c.votes = three(lowOnSpace(v))
		c.run(taskInterval)
		c.requireCutoff(400*day, "the nodes have not measured their need yet")
		c.run(taskInterval)
		c.requireCutoff(18*time.Hour, "the retention time")
		require.Equal(t, 3*day+3*day+12*time.Hour, c.lostTime())

		c.write(-time.Hour, -2*time.Hour)
		c.run(time.Minute)
		c.requireCutoff(16*time.Hour, "a forced drop does not end the stall")

		c.uploadedTo(c.ago(14 * time.Hour))
		c.write(-3*time.Hour, -12*time.Hour)
		c.run(5 * time.Minute)
		c.requireCutoff(14*time.Hour, "an upload ends the stall")
	})
}

func TestRetentionOfTheBucketDoesNotWaitForUploads(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.uploadedTo(0)
		c.withHistory(archiving(2*day, 8*day))
		c.requireOldest(8*day, "older samples have expired everywhere")
		c.run(time.Hour)
		c.write(-time.Hour, -time.Hour)
		c.run(time.Minute)
		c.requireCutoff(8*day-time.Hour, "the cutoff follows the newest sample")
		require.Greater(t, c.metric("deucalion_retention_upload_stall_seconds"), time.Hour.Seconds(), "expiry does not end the stall")
		require.Zero(t, c.lostTime())

		c.configure(archiving(2*day, 4*day))
		c.requireCutoff(8*day-time.Hour, "the change can be undone")
	})
}
