// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package decisions

import (
	"fmt"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/monitor/island/trigger"
	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
)

// tick is the model's unit of time. A report reaches the peers with the next tick.
const tick = trigger.CheckInterval

type settings struct {
	nodes           int
	voters          int // The first nodes are the voters.
	islandAfter     time.Duration
	electionTimeout time.Duration
	maxStaleness    time.Duration
	scrapeInterval  time.Duration // All targets of a node are due together.
	series          int64
}

// cluster models the network and Raft.
type cluster struct {
	settings
	now      time.Time
	all      []*node
	voterIDs []string

	cut     map[link]bool
	stalled bool

	leader     *node     // Nil if there is none.
	lastQuorum time.Time // When the leader last had a quorum.
	committed  assign.Set
}

// link is the path on which one node connects to another.
type link struct{ from, to *node }

func newCluster(s settings) *cluster {
	c := &cluster{settings: s, now: time.Unix(1e9, 0), cut: map[link]bool{}}
	for i := range s.nodes {
		n := &node{id: fmt.Sprint("n", i+1), cluster: c}
		n.start()
		c.all = append(c.all, n)
		if i < s.voters {
			c.voterIDs = append(c.voterIDs, n.id)
		}
	}
	return c
}

// step lets one tick pass.
func (c *cluster) step() {
	c.now = c.now.Add(tick)
	c.keepLeader()
	running := c.where((*node).isRunning)
	for _, n := range running {
		n.followLeader()
		n.receiveReports()
	}
	for _, n := range running {
		n.stepIsland()
		n.storeScrapes()
		n.stepScraper()
		n.publish()
	}
}

func (c *cluster) where(matches func(*node) bool) (nodes []*node) {
	for _, n := range c.all {
		if matches(n) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// isMajority reports whether a majority of the voters matches.
func (c *cluster) isMajority(matches func(*node) bool) bool {
	count := 0
	for _, n := range c.all[:c.voters] {
		if matches(n) {
			count++
		}
	}
	return count > c.voters/2
}

func (c *cluster) reaches(from, to *node) bool {
	return from.isRunning() && to.isRunning() && !c.cut[link{from, to}]
}

// replicates needs both directions, because the leader sends the log, and a follower its scrapes.
func (c *cluster) replicates(leader, follower *node) bool {
	return c.reaches(leader, follower) && c.reaches(follower, leader) && !follower.failed
}

func (c *cluster) canLead(n *node) bool {
	if n == nil || !n.isRunning() {
		return false
	}
	isEligible := slices.Contains(c.voterIDs, n.id) && !n.lagging && !n.failed
	return isEligible && c.isMajority(func(voter *node) bool { return c.replicates(n, voter) })
}

// keepLeader replaces a leader that has crashed at once, and any other one after a timeout.
func (c *cluster) keepLeader() {
	if c.canLead(c.leader) {
		c.lastQuorum = c.now
		return
	}
	if c.leader != nil && c.now.Sub(c.lastQuorum) < c.electionTimeout {
		return
	}
	c.leader = nil
	candidates := c.where(c.canLead)
	if len(candidates) > 0 {
		c.elect(candidates[0])
	}
}

func (c *cluster) elect(n *node) {
	c.leader = n
	c.lastQuorum = c.now
	n.term = assign.NewLeaderState(c.now)
}

// follows reports whether n is in touch with a leader that has a quorum.
func (c *cluster) follows(n *node) bool { return c.canLead(c.leader) && c.replicates(c.leader, n) }

// commits reports whether the cluster commits the entries of n.
func (c *cluster) commits(n *node) bool { return c.follows(n) && !c.stalled }
