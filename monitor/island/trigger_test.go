// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
)

const testAfter = 15 * time.Second

// fakeCluster runs the triggers of three nodes. Nothing commits unless a test says so.
type fakeCluster struct {
	nodes    []*fakeNode
	voters   []string
	leader   string
	timeout  time.Duration
	now      time.Time
	shortage bool
}

type fakeNode struct {
	*fakeCluster
	id       string
	trigger  trigger
	status   protocol.IslandStatus
	contact  time.Time
	commits  bool // Whether the node sees progress.
	isolated bool
	notReady error
	barred   bool // Whether the node must not scrape.
	relayed  bool // Whether its peers hear of it only indirectly.
}

func newFakeCluster(after time.Duration) *fakeCluster {
	c := &fakeCluster{timeout: cluster.DefaultElectionTimeout, now: time.Unix(1e9, 0)}
	for _, id := range []string{"n1", "n2", "n3"} {
		n := &fakeNode{fakeCluster: c, id: id}
		v := view{Roster: n, DiskShortage: n.DiskShortage, Ready: n.Ready, ElectionTimeout: n.ElectionTimeout}
		n.trigger = trigger{cluster: v, after: after, wait: after, contact: c.now}
		c.nodes = append(c.nodes, n)
		c.voters = append(c.voters, id)
	}
	return c
}

func (n *fakeNode) ID() string                     { return n.id }
func (n *fakeNode) Leader() (string, bool)         { return n.leader, n.leader != "" }
func (n *fakeNode) LastLeaderContact() time.Time   { return n.contact }
func (n *fakeNode) HasQuorum() bool                { return len(n.Members()) > len(n.voters)/2 }
func (n *fakeNode) DiskShortage() bool             { return n.shortage }
func (n *fakeNode) Ready() error                   { return n.notReady }
func (n *fakeNode) Voters() []string               { return n.voters }
func (n *fakeNode) ElectionTimeout() time.Duration { return n.timeout }

func (n *fakeNode) Members() (members []cluster.Member) {
	for _, other := range n.nodes {
		if other == n || !n.isolated && !other.isolated {
			m := member(other.id, other.status)
			m.Stale = other.relayed
			members = append(members, m)
		}
	}
	return members
}

func member(id string, status protocol.IslandStatus) cluster.Member {
	b, _ := json.Marshal(status)
	return cluster.Member{ID: id, Told: map[string]json.RawMessage{protocol.IslandAttr.Name(): b}}
}

// run lets d pass, and returns the islands. A status reaches the peers with the next check.
func (c *fakeCluster) run(d time.Duration) (islands []string) {
	for range d / checkInterval {
		c.now, islands = c.now.Add(checkInterval), nil
		next := make([]protocol.IslandStatus, len(c.nodes))
		for i, n := range c.nodes {
			if next[i].Covers = n.commits && !c.shortage; n.commits {
				n.contact = c.now
			}
			if n.trigger.check(func() protocol.IslandStatus { return n.status }) {
				next[i], islands = protocol.IslandStatus{Since: c.now, Newest: c.now, Covers: !n.barred}, append(islands, n.id)
				if n.status.IsIsland() {
					next[i].Since = n.status.Since
				}
			}
		}
		for i, n := range c.nodes {
			n.status = next[i]
		}
	}
	return islands
}

// Of a stalled majority, one does the work, and the others stay free to form a quorum.
func TestOneIslandAmongNodesThatHearEachOther(t *testing.T) {
	c := newFakeCluster(testAfter)
	c.leader = "n1"
	require.Empty(t, c.run(testAfter-checkInterval))
	for range 200 {
		require.Equal(t, []string{"n2"}, c.run(checkInterval))
	}
	c.nodes[1].isolated = true
	require.Equal(t, []string{"n2", "n3"}, c.run(checkInterval), "a peer must replace an island that it no longer hears")
	c.nodes[0].isolated = true
	require.Equal(t, []string{"n1", "n2", "n3"}, c.run(checkInterval))
	c.nodes[0].isolated, c.nodes[1].isolated = false, false
	require.Equal(t, []string{"n2"}, c.run(checkInterval), "the oldest island continues")
}

// An overloaded island stops without having to catch up first, and a node that cannot follow a
// working cluster does not start.
func TestNoIslandBesideWorkingPeers(t *testing.T) {
	c := newFakeCluster(testAfter)
	require.Equal(t, []string{"n1"}, c.run(time.Minute))
	c.nodes[1].commits, c.nodes[2].commits = true, true
	require.Empty(t, c.run(2*checkInterval))
	require.Empty(t, c.run(time.Minute))
}

func TestIslandThatCannotScrapeIsReplaced(t *testing.T) {
	c := newFakeCluster(testAfter)
	c.nodes[0].barred = true
	require.Equal(t, []string{"n2"}, c.run(testAfter+c.timeout))
}

func TestElectionDoesNotStartIslandMode(t *testing.T) {
	c := newFakeCluster(MinAfter)
	c.timeout, c.nodes[2].isolated = 20*time.Second, true
	require.Equal(t, []string{"n3"}, c.run(MinAfter), "a node without a majority has no election to wait for")
	require.Equal(t, []string{"n3"}, c.run(2*c.timeout))
	require.Equal(t, []string{"n1", "n3"}, c.run(c.timeout))
}

func TestPauseDoesNotStartIslandMode(t *testing.T) {
	c := newFakeCluster(testAfter)
	c.now = c.now.Add(time.Hour)
	require.Empty(t, c.run(testAfter-checkInterval))
	require.NotEmpty(t, c.run(checkInterval))
}

// The leader's rules stop after a pause in which its peers may have become islands.
func TestPauseEndsProgress(t *testing.T) {
	i := &Island{opts: Options{After: 15 * time.Second}}
	i.progress.Store(newProgress())
	before := i.progress.Load()
	contact := before.contact.Add(14 * time.Second)
	i.updateProgress(false, contact)
	require.NoError(t, before.ctx.Err())

	contact = contact.Add(15 * time.Second)
	require.True(t, i.mayHaveIslands(contact), "before the trigger notices the pause")
	i.updateProgress(false, contact)
	require.Error(t, before.ctx.Err())
	require.True(t, i.mayHaveIslands(contact), "while the rules stop")

	i.updateProgress(false, contact)
	require.NoError(t, i.progress.Load().ctx.Err())
	require.False(t, i.mayHaveIslands(contact))
}

func TestIslandModeCanBeDisabled(t *testing.T) {
	require.Empty(t, newFakeCluster(0).run(time.Minute))
}

func TestEverySurvivorIsAnIsland(t *testing.T) {
	c := newFakeCluster(testAfter)
	c.voters = []string{"n1", "n2", "n4", "n5", "n6"} // n3 is a non-voter.
	require.Len(t, c.run(testAfter), 3)
	require.Len(t, c.run(time.Minute), 3)
	c.nodes[2].commits = true
	require.Empty(t, c.run(2*checkInterval), "a peer reaches a working majority")
}

func TestStarvedMajorityHasOneIsland(t *testing.T) {
	c := newFakeCluster(testAfter)
	c.voters = append(c.voters, "n4", "n5")
	c.nodes[2].isolated = true
	require.Len(t, c.run(time.Minute), 3)
	c.nodes[2].isolated, c.nodes[2].relayed = false, true
	require.Equal(t, []string{"n1"}, c.run(checkInterval))
}

func TestDiskShortageStartsIslandsAtOnce(t *testing.T) {
	c := newFakeCluster(testAfter)
	for _, n := range c.nodes {
		n.commits = true
	}
	require.Empty(t, c.run(time.Minute))
	c.shortage, c.nodes[0].notReady = true, cluster.ErrNotReady
	require.Equal(t, []string{"n2", "n3"}, c.run(checkInterval))
	require.True(t, c.nodes[1].trigger.hasCurrentSamples())
	require.Equal(t, []string{"n2", "n3"}, c.run(time.Minute), "a lagging node leaves the alerts to the others")

	c.nodes[0].isolated = true
	require.Len(t, c.run(time.Second), 3)
	require.False(t, c.nodes[0].trigger.hasCurrentSamples())
	c.shortage = false
	require.Empty(t, c.run(checkInterval))
}
