// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/tally"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
)

func TestWhenTheLeaderEndsATarget(t *testing.T) {
	now := time.UnixMilli(1_000_000_000)
	last := entry.ScrapeSlot{Target: 1, Job: "app", At: now.Add(-time.Minute).UnixMilli(), Every: 15_000}
	report := func(j protocol.JobPresence) protocol.PresenceReport { return protocol.PresenceReport{"app": j} }
	var (
		has       = report(protocol.JobPresence{Has: map[uint64]bool{1: true}})
		lacks     = report(protocol.JobPresence{Discovered: true, Uptime: 10 * time.Second})
		lost      = report(protocol.JobPresence{Discovered: true, SinceRemoval: 55 * time.Second})
		lostLater = report(protocol.JobPresence{Discovered: true, SinceRemoval: 10 * time.Second})
		outvoted  = report(protocol.JobPresence{Discovered: true, Outvoted: true})
		starting  = report(protocol.JobPresence{Uptime: 50 * time.Second})
		failing   = report(protocol.JobPresence{Uptime: time.Hour})
		noJob     = protocol.PresenceReport{}
	)
	for name, c := range map[string]struct {
		reports []protocol.PresenceReport // Of three voters.
		after   int64                     // The time from the last scrape to the markers, or 0 for none.
	}{
		"failover":                         {[]protocol.PresenceReport{has, has}, 0},
		"one node still has it":            {[]protocol.PresenceReport{lost, lost, has}, 0},
		"only a minority responds":         {[]protocol.PresenceReport{lost}, 0},
		"removed while a voter is down":    {[]protocol.PresenceReport{lost, lost}, 15_000},
		"restarts while a voter is down":   {[]protocol.PresenceReport{lacks, lacks}, 15_000},
		"removed during an outage":         {[]protocol.PresenceReport{lostLater, lacks}, 60_000},
		"removed while all nodes are down": {[]protocol.PresenceReport{lacks, lacks, noJob}, 15_000},
		"cold start":                       {[]protocol.PresenceReport{lacks, lacks, starting}, 0},
		"cold start with new settings":     {[]protocol.PresenceReport{outvoted, outvoted, outvoted}, 0},
		"job of a node that is down":       {[]protocol.PresenceReport{noJob, noJob}, 0},
		"only a straggler had it":          {[]protocol.PresenceReport{outvoted, lacks}, 15_000},
		"straggler during a cold start":    {[]protocol.PresenceReport{outvoted, starting, starting}, 0},
		"one node's discovery fails":       {[]protocol.PresenceReport{lost, failing}, 15_000},
		"another mechanism fails":          {[]protocol.PresenceReport{failing, failing, failing}, 15_000},
		"its last discoverer is down":      {[]protocol.PresenceReport{failing, failing}, 0},
		"its last discoverer restarts":     {[]protocol.PresenceReport{failing, failing, starting}, 0},
	} {
		p := presencePoll{at: now, asked: 3, all: c.reports, voters: tally.Tally[protocol.PresenceReport]{Voters: 3, Votes: c.reports}}
		require.False(t, p.allLack("app"), name)
		require.Equal(t, c.after != 0, p.isRemoved(last, defaultMaxStall), name)
		if c.after != 0 {
			require.Equal(t, c.after, p.markerTime(last, defaultMaxStall)-last.At, name)
			require.Equal(t, len(c.reports) == 3, p.isRemoved(last, time.Hour), "%s: a silent node may have queued scrapes", name)
		}
	}
}

// A node whose discovery has had no result since its restart cannot tell whether a target still exists.
func TestDiscoveryThatFailsAfterARestart(t *testing.T) {
	now := time.UnixMilli(1_000_000_000)
	last := entry.ScrapeSlot{Target: 1, Job: "app", At: now.Add(-2 * time.Minute).UnixMilli(), Every: 15_000}
	var (
		lacks      = protocol.JobPresence{Discovered: true, Uptime: time.Hour}
		lacksLocal = protocol.JobPresence{Discovered: true, Uptime: time.Hour, Local: true}
		has        = protocol.JobPresence{Discovered: true, Uptime: time.Hour, Has: map[uint64]bool{1: true}}
		failing    = protocol.JobPresence{Uptime: time.Hour}
		starting   = protocol.JobPresence{Uptime: lackingGrace - time.Second}
		stuck      = protocol.JobPresence{Uptime: lackingGrace}
	)
	for name, c := range map[string]struct {
		nodes   []protocol.JobPresence
		removed bool
	}{
		"the result may still arrive":      {[]protocol.JobPresence{lacks, lacks, starting}, false},
		"it fails on one node":             {[]protocol.JobPresence{lacks, lacks, stuck}, true},
		"another node has the target":      {[]protocol.JobPresence{lacks, has, stuck}, false},
		"the target may be machine-local":  {[]protocol.JobPresence{lacksLocal, lacksLocal, stuck}, false},
		"it fails on all nodes":            {[]protocol.JobPresence{stuck, stuck, stuck}, false},
		"it only ever worked on that node": {[]protocol.JobPresence{failing, failing, stuck}, false},
	} {
		var all []protocol.PresenceReport
		for _, job := range c.nodes {
			all = append(all, protocol.PresenceReport{"app": job})
		}
		p := presencePoll{at: now, asked: 3, all: all, voters: tally.Tally[protocol.PresenceReport]{Voters: 3, Votes: all}}
		require.Equal(t, c.removed, p.isRemoved(last, defaultMaxStall), name)
	}
}

func TestPartialDiscoveryAfterAReloadEndsNoTarget(t *testing.T) {
	now := time.Now()
	last := entry.ScrapeSlot{Target: 1, Job: "app", At: now.Add(-time.Minute).UnixMilli(), Every: 1000}
	isRemoved := func(completeAt time.Time) bool {
		inv := inventory{catalog: catalog{completeAt: map[string][]time.Time{"app": {completeAt}}}}
		all := []protocol.PresenceReport{{"app": inv.presence("app", []uint64{1}, time.Hour)}}
		return presencePoll{now, 1, all, tally.Tally[protocol.PresenceReport]{Voters: 1, Votes: all}}.isRemoved(last, defaultMaxStall)
	}
	require.False(t, isRemoved(now.Add(discoveryGrace-time.Second)))
	require.True(t, isRemoved(now))
}

func TestNodeHasItsLocalTargetsBeforeItScrapes(t *testing.T) {
	c := catalogOf(t, "", addresses("localhost:9100"))
	inv := new(inventory).next(*c, &assignment{Assignment: assign.Assignment{Self: "n1", Machines: assign.MachinesOf(map[string]string{"n1": "a", "n2": "b"})}})
	require.Len(t, inv.presence("j", inv.hashes(), time.Hour).Has, 1)
}

// A node that restarts is live before it knows its targets. The other machines then no longer report
// its local targets as down, so no node has them.
func TestRestartEndsNoLocalTarget(t *testing.T) {
	c, now := catalogOf(t, "", addresses("localhost:9100")), time.Now()
	machines := assign.MachinesOf(map[string]string{"n1": "a", "n2": "b", "n3": "c"})
	inventoryOf := func(self string) *inventory {
		inv := new(inventory).next(*c, &assignment{Assignment: assign.Assignment{Self: self, Machines: machines, Members: []string{"n1", "n2"}, LocalOnly: []string{"n3"}}})
		inv.completeAt = nil
		return inv
	}
	restarted := inventoryOf("n3")
	last := entry.ScrapeSlot{Job: "j", At: now.Add(-time.Minute).UnixMilli(), Every: 15_000}
	last.Target = slices.Collect(maps.Keys(restarted.presence("j", restarted.hashes(), 0).Has))[0]
	var all []protocol.PresenceReport
	for _, id := range []string{"n1", "n2"} {
		all = append(all, protocol.PresenceReport{"j": inventoryOf(id).presence("j", []uint64{last.Target}, time.Hour)})
	}
	poll := presencePoll{now, 3, all, tally.Tally[protocol.PresenceReport]{Voters: 3, Votes: all}}
	require.False(t, poll.isRemoved(last, defaultMaxStall))
	poll.asked = 2
	require.True(t, poll.isRemoved(last, defaultMaxStall), "all live nodes lack the target")
}

func (inv *inventory) hashes() (hashes []uint64) {
	for id := range inv.targets {
		hashes = append(hashes, id.hash)
	}
	return hashes
}

// The leader must not end the targets of a node that it reaches only through a third one.
func TestPresenceIsRelayed(t *testing.T) {
	runFakeNodes(t, ShardSpread, 12, func(c *fakeNodes) {
		leader, far := c.nodes[0], c.nodes[2]
		protocol.ScrapePresenceCall.Handle(far, infallible(far.presence))
		c.network.Cut(leader.ID(), far.ID())
		time.Sleep(fakeInterval)
		query := protocol.PresenceQuery{"j": far.inventory.Load().hashes()}
		report, err := callPeer(c.t.Context(), leader.peers, leader.Members()[2], protocol.ScrapePresenceCall, query)
		require.NoError(c.t, err)
		require.Len(c.t, report["j"].Has, c.targets)
	})
}

// An island ends its removed targets, but not those whose loops have stopped for another reason.
func TestFinalMarkersOnAnIsland(t *testing.T) {
	runFakeNodes(t, ShardSpread, 12, func(c *fakeNodes) {
		for _, n := range c.nodes {
			n.agreement.SetSuspended(true)
		}
		time.Sleep(30 * time.Second)
		c.respond(unauthorized, c.nodes[0])
		time.Sleep(30 * time.Second)
		c.requireScraped(4, 1)
		for _, n := range c.nodes {
			n.discover(0)
		}
		up, _ := c.observe(3 * fakeInterval)
		require.Len(c.t, up, c.targets)
		for instance, samples := range up {
			require.True(c.t, value.IsStaleNaN(samples[len(samples)-1].value), instance)
		}
	})
}
