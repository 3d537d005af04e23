// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// reportsOf returns the reports of the nodes a, b and c, given a word for each.
func reportsOf(conditions string) (live []cluster.Member) {
	for i, condition := range strings.Fields(conditions) {
		m := scraping("abc"[i : i+1])[0]
		m.Told[protocol.ScrapeStateAttr.Name()] = json.RawMessage(`{}`)
		switch condition {
		case "down":
			continue
		case "stuck":
			m.Told[protocol.ScrapeStateAttr.Name()] = json.RawMessage(`{"cannot_commit":true}`)
		case "isolated":
			m.Told[protocol.ScrapeStateAttr.Name()] = json.RawMessage(`{"isolated":true}`)
		case "stopping":
			delete(m.Told, protocol.ScrapingAttr.Name())
		case "island":
			m.Told = nil
		case "relayed":
			m.Stale = true
		case "overloaded", "overloaded,relayed":
			m.Told[protocol.ScrapeStateAttr.Name()], m.Stale = json.RawMessage(`{"overloaded":true}`), true
			if condition != "overloaded" {
				m.Relay = "c"
			}
		}
		live = append(live, m)
	}
	return live
}

func TestMemberPolicy(t *testing.T) {
	type step struct {
		seconds int
		commits bool
		reports string
		want    string // The members in each of these seconds.
	}
	calm, stall := step{10, true, "ok ok ok", "abc"}, step{3, false, "ok ok ok", "abc"}
	for name, steps := range map[string][]step{
		"a new leader acts on proof":  {{1, true, "ok down stopping", "a"}},
		"a new leader is patient":     {{5, true, "ok stuck island", "abc"}, {1, true, "ok ok island", "ab"}},
		"isolated former leader":      {{10, true, "ok isolated ok", "ac"}},
		"all were isolated":           {calm, stall, {9, false, "isolated down down", "abc"}, {4, true, "ok isolated ok", "abc"}, calm},
		"progress is noticed late":    {calm, {2, false, "ok ok ok", "abc"}, {1, true, "ok relayed ok", "ac"}},
		"broken link":                 {calm, {60, true, "ok relayed ok", "ac"}, {4, true, "ok ok ok", "ac"}, calm},
		"late reports under overload": {calm, {60, true, "ok overloaded ok", "abc"}, {1, true, "ok overloaded,relayed ok", "ac"}},
		"fit for a moment":            {calm, {1, true, "ok ok stuck", "ab"}, {1, true, "ok ok ok", "ab"}, {1, true, "ok ok stuck", "ab"}, {4, true, "ok ok ok", "ab"}, calm},
		"no node would do better":     {calm, {60, true, "stuck stuck stuck", "abc"}},
		"partition":                   {calm, stall, {60, false, "ok down down", "abc"}, calm},
		"patience after a long stall": {calm, stall, {60, false, "ok stuck stuck", "abc"}, {5, true, "ok stuck down", "ab"}, {1, true, "ok stuck down", "a"}},
		"flapping node": {
			calm,
			{1, true, "ok ok down", "ab"},
			calm,
			{20, true, "ok ok stuck", "ab"},
			{29, true, "ok ok ok", "ab"},
			{120, true, "ok ok ok", "abc"},
			{1, true, "ok ok down", "ab"},
			calm,
		},
	} {
		t.Run(name, func(t *testing.T) {
			var policy memberPolicy
			members, o := []string{"a", "b", "c"}, observation{now: time.Unix(0, 0), isLeader: true}
			for i, s := range steps {
				for range s.seconds {
					o.now, o.live = o.now.Add(time.Second), reportsOf(s.reports)
					if s.commits {
						o.progress = o.now
					}
					if strings.HasPrefix(s.reports, "isolated") {
						o.lastIsolated = o.now
					}
					members = policy.next(members, o)
					require.Equal(t, s.want, strings.Join(members, ""), "step %d", i)
				}
			}
		})
	}
}

func TestNodeFollowsTheNewestCommittedSet(t *testing.T) {
	c := newFakeCluster(scraping("n1")...)
	s := &Scraper{cluster: FakeCluster(c)}
	s.connectPeers(promauto.With(nil))
	c.members[0].Told[protocol.ScrapeMembersAttr.Name()] = json.RawMessage(`{"version":1,"nodes":["n1","n2","n3"]}`)
	require.Equal(t, []string{"n1", "n2", "n3"}, s.currentAssignment().members, "a partitioned node takes over nothing")

	c.members = append(c.members, scraping("n2", "n3")...)
	c.members[1].Told[protocol.ScrapeMembersAttr.Name()] = json.RawMessage(`{"version":2,"nodes":["n1","n2"]}`)
	a := s.currentAssignment()
	require.Equal(t, []string{"n1", "n2"}, a.members, "a follower that lags takes over")
	owner, down := a.localOwner([]string{"n3"}, &target{key: 1})
	require.Equal(t, "n3", owner)
	require.False(t, down, "the machine of a running node is not down")
}
