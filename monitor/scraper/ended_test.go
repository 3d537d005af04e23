// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/file"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/util/tally"
)

func TestWhenTheLeaderEndsATarget(t *testing.T) {
	now := time.UnixMilli(1_000_000_000)
	last := entry.ScrapeSlot{Target: 1, Job: "app", At: now.Add(-time.Minute).UnixMilli(), Every: 15_000}
	report := func(j jobPresence) presenceReport { return presenceReport{"app": j} }
	lostAgo := func(d time.Duration) map[uint64]time.Duration { return map[uint64]time.Duration{1: d} }
	var (
		has         = report(jobPresence{Has: map[uint64]bool{1: true}})
		lost        = report(jobPresence{Lost: lostAgo(55 * time.Second)})
		lostEarlier = report(jobPresence{Lost: lostAgo(10 * time.Minute), Discovered: true})
		lostLater   = report(jobPresence{Lost: lostAgo(10 * time.Second)})
		outvoted    = report(jobPresence{Lost: lostAgo(55 * time.Second), Outvoted: true, Discovered: true})
		lacks       = report(jobPresence{Discovered: true})
		starting    = report(jobPresence{})
		noJob       = presenceReport{}
	)
	for name, c := range map[string]struct {
		reports []presenceReport // Of three voters.
		after   int64            // The time from the last scrape to the markers, or 0 for none.
	}{
		"failover":                         {[]presenceReport{has, has}, 0},
		"one discovery is faulty":          {[]presenceReport{lost, has, starting}, 0},
		"the only response is a loss":      {[]presenceReport{lost}, 0},
		"removed while its owner is down":  {[]presenceReport{lost, starting}, 15_000},
		"removed during an outage":         {[]presenceReport{lostLater, starting}, 60_000},
		"removed while all nodes are down": {[]presenceReport{lacks, lacks, noJob}, 15_000},
		"cold start":                       {[]presenceReport{lacks, lacks, starting}, 0},
		"target of a node that is down":    {[]presenceReport{lacks, lacks}, 0},
		"left to a node that is down":      {[]presenceReport{lostEarlier, lostEarlier}, 0},
		"job of a node that is down":       {[]presenceReport{noJob, noJob}, 0},
		"only a straggler had it":          {[]presenceReport{outvoted, lacks}, 15_000},
		"straggler during a cold start":    {[]presenceReport{outvoted, starting, starting}, 0},
	} {
		p := presencePoll{at: now, all: c.reports, voters: tally.Tally[presenceReport]{Voters: 3, Votes: c.reports}}
		require.False(t, p.allLack("app"), name)
		at, gone := p.endOf(last, defaultMaxStall)
		require.Equal(t, c.after != 0, gone, name)
		if gone {
			require.Equal(t, c.after, at-last.At, name)
		}
	}
}

func TestPresence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		group := func(address model.LabelValue) *targetgroup.Group {
			return &targetgroup.Group{Targets: []model.LabelSet{{model.AddressLabel: address}}}
		}
		static, found := group("static:80"), group("found:80")
		job := config.DefaultScrapeConfig
		job.JobName, job.ScrapeInterval, job.ScrapeTimeout = "app", model.Duration(time.Minute), model.Duration(time.Second)
		job.ServiceDiscoveryConfigs = discovery.Configs{discovery.StaticConfig{static}, &file.SDConfig{}}
		c, a := &catalog{configs: map[string]*config.ScrapeConfig{"app": &job}}, &assignment{self: "n1"}
		c.update(targetSets{"app": {found}})
		id := c.identities[jobGroup{"app", found}][0]
		q, p := presenceQuery{"app": {id.hash}, "other": {1}}, &presence{}
		require.Nil(t, p.report(q), "the node does not know its targets yet")
		after := func(d time.Duration, groups ...*targetgroup.Group) jobPresence {
			c.update(targetSets{"app": groups})
			p.update(c, a, nil)
			time.Sleep(d)
			require.Len(t, p.report(q), 1)
			return p.report(q)["app"]
		}
		require.False(t, after(time.Hour, static).Discovered, "file discovery has found nothing")
		require.False(t, after(time.Second, static, found).Discovered, "more groups may follow")
		r := after(discoveryGrace, static, found)
		require.True(t, r.Discovered && r.Has[id.hash])
		require.Equal(t, time.Second, after(time.Second, static).Lost[id.hash])
		require.Empty(t, after(0, static, found).Lost)
		a.superseded = map[uint64]bool{id.key: true}
		require.Contains(t, after(lossMemory+1, static, found).Lost, id.hash)
		require.Empty(t, after(0, static, found).Lost)
	})
}
