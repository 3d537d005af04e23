// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// load gives all nodes a policy file, and runs the leader and all compactions.
func (c *fakeCluster) load(text string) {
	c.votes = three(c.withPolicy(text))
	c.pass(0)
}

// pass lets a new leader take over after some time, and runs all compactions.
func (c *fakeCluster) pass(d time.Duration) {
	time.Sleep(d)
	c.elect()
	c.run(0)
	c.compact()
}

func (c *fakeCluster) compact() {
	s := c.f.Storage()
	s.Freeze()
	for _, step := range []func() (bool, error){s.FlushOne, s.CompactOne} {
		for more := true; more; synctest.Wait() {
			var err error
			more, err = step()
			require.NoError(c, err)
		}
	}
}

// withLongRule stores 12 days under a rule that has been in effect for more than an undo window.
func (c *fakeCluster) withLongRule() {
	for d := 12 * day; d >= 0; d -= day {
		c.write(d, d)
	}
	c.load(longRule)
	c.pass(day)
	require.Nil(c, c.f.RetentionState().Grace)
}

func TestRevert(t *testing.T) {
	for mistake, left := range map[string]time.Duration{shortRule: 2 * day, "rules: []": 10 * day, "rules: [{match: n, retention: 20d}]": 10 * day} {
		for name, x := range map[string]struct {
			meanwhile func(*fakeCluster)
			lost      bool
		}{
			"in time":            {func(c *fakeCluster) { c.pass(day - time.Second) }, false},
			"too late":           {func(c *fakeCluster) { c.pass(day) }, true},
			"one clock is ahead": {func(c *fakeCluster) { c.skew = 3 * day; c.pass(time.Hour) }, false},
			"no majority":        {func(c *fakeCluster) { c.votes = votes{c.votes[0], absent, absent}; c.pass(2 * day) }, false},
			"tombstone cleanup": {func(c *fakeCluster) {
				overtaken := entry.EncodeRetention(entry.Retention{State: c.f.RetentionState(), Continues: true})
				for _, e := range [][]byte{entry.EncodeClean("c"), overtaken} {
					_, err := c.Propose(c.Context(), e)
					require.NoError(c, err)
				}
				require.Nil(c, c.f.RetentionState().Grace)
			}, true},
		} {
			simulate(t, func(c *fakeCluster) {
				why := mistake + ", " + name
				c.withLongRule()
				c.load(mistake)
				c.requireOldest(left, why)
				x.meanwhile(c)
				c.requireOldest(left, why)
				if c.load(longRule); x.lost {
					c.requireOldest(left, why)
				} else {
					c.requireOldest(12*day, why)
				}
			})
		}
	}
}

// finishPurge lets all nodes report that they need a size cutoff even after the latest purge, and
// runs the leader.
func (c *fakeCluster) finishPurge(cutoff int64) {
	c.compact()
	index, _ := c.f.FinishedPurge()
	v := exceeding(c.votes[0], cutoff)
	v.Report.Told[protocol.PurgedAttr.Name()] = fmt.Appendf(nil, `{"index":%d,"size_cutoff":%d}`, index, cutoff)
	c.votes = three(v)
	c.run(0)
}

func TestSizeLimitRemovesExpiredSamplesFirst(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.withLongRule()
		c.load(shortRule)
		c.finishPurge(c.ago(11 * day))
		c.run(10 * time.Minute)
		require.Equal(t, 1, c.entries[entry.KindPurge], "the nodes have not reported the effect")
		c.finishPurge(storage.NoTime)
		c.load(longRule)
		c.requireOldest(11*day, "only the oldest hidden samples were needed")

		c.load(shortRule)
		for c.finishPurge(c.ago(9 * day)); c.f.Cutoff() < c.ago(9*day); c.finishPurge(c.ago(9 * day)) {
			require.Less(t, c.entries[entry.KindPurge], 5*purgeSteps)
		}
		c.load(longRule)
		c.requireOldest(2*day, "the cutoff moves once no hidden sample is left")
	})
}

func TestSizeLimitDoesNotWaitForever(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.withLongRule()
		c.load(shortRule)
		c.pass(day)
		c.write(0, 0)
		c.finishPurge(c.ago(day))
		c.run(purgeWait)
		c.requireCutoff(day, "the nodes never finish the purge")
	})
}

func TestLowDiskRemovesHiddenSamples(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.withLongRule()
		c.load("rules: []")
		c.votes[0].Report.Disk = "low"
		c.run(time.Minute)
		require.Zero(t, c.entries[entry.KindPurge], "the node does not ask for space, because a purge would not help it")
		for range purgeSteps {
			time.Sleep(taskInterval)
			c.finishPurge(storage.NoTime)
		}
		require.Equal(t, c.ago(10*day), c.f.Storage().StartTime(), "whole blocks are dropped")
	})
}

func TestReclaimingDisksKeepHiddenSamples(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.withLongRule()
		c.load("rules: []")
		for _, reclaiming := range []bool{true, false} {
			for i := range c.votes {
				c.votes[i].Report.Disk, c.votes[i].Report.Reclaiming = "low", reclaiming
			}
			c.run(5 * time.Minute)
			require.Equal(t, reclaiming, c.entries[entry.KindPurge] == 0)
		}
	})
}
