// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

var membersKey = kv.BindJSON[protocol.ScrapeMembers](kv.ScrapeMembers)

// ReplicateMembers makes this node, whenever it is the leader, commit the set of nodes that share
// the targets. All nodes of a cluster must call it before Start, or none.
func (s *Scraper) ReplicateMembers(node *cluster.Node, state *fsm.FSM) {
	protocol.ScrapeMembersAttr.PublishOptional(node.Reporter, func() (protocol.ScrapeMembers, bool) {
		set, found, err := membersKey.Get(state)
		return set, found && err == nil
	})
	node.Leadership.WhileLeading(func(term context.Context, _ uint64) { s.maintainMembers(term, node, state) })
}

// maintainMembers keeps membersKey up to date during a leadership term.
func (s *Scraper) maintainMembers(term context.Context, node *cluster.Node, state *fsm.FSM) {
	var policy memberPolicy
	var ramp rampPolicy
	start := time.Now()
	for term.Err() == nil {
		changed := node.Roster.MembersChanged()
		current, _, _ := membersKey.Get(state) // An undecodable set is replaced.
		o := s.observeMembers(node.Roster)
		if o.progress.Before(start) {
			o.progress = start // A term starts with a commit.
		}
		next := policy.next(current.Nodes, o)
		shares := ramp.next(current, next, state.SeriesCount(), o)
		isUnchanged := slices.Equal(next, current.Nodes) && maps.Equal(shares, current.Shares)
		if !isUnchanged {
			s.commitMembers(term, node, protocol.ScrapeMembers{Version: current.Version + 1, Nodes: next, Shares: shares})
		}
		select {
		case <-term.Done():
		case <-changed:
		case <-timeutil.Next(time.Second):
		}
	}
}

// commitMembers commits set ahead of any backlog of samples.
func (s *Scraper) commitMembers(term context.Context, node *cluster.Node, set protocol.ScrapeMembers) {
	var changes kv.Changes
	membersKey.Set(&changes, set)
	err := node.Requests.PutAsLeaderWith(term, changes, entry.Mode{Urgent: true})
	if err == nil {
		return
	}
	timeutil.Sleep(term, memberPollInterval)
	if term.Err() == nil { // Otherwise a change of the leader was the cause.
		s.memberFailures.Inc()
		s.logger.Warn("Cannot commit the set of scraping nodes, will retry", "members", set.Nodes, "err", err)
	}
}

func (s *Scraper) observeMembers(c Roster) observation {
	now := time.Now()
	leader, _ := c.Leader()
	return observation{
		now: now, live: c.Members(), progress: c.LastLeaderContact(), isLeader: leader == c.ID(),
		slow: s.commits.stalled(now, commitStallDelay/2), lastIsolated: cmp.Or(s.standing.get().lastIsolated, s.started),
	}
}

// currentMembers returns the newest committed set that a live node reports. A new cluster has none
// yet, so each node then applies the leader's policy by itself.
func (s *Scraper) currentMembers(live []cluster.Member) protocol.ScrapeMembers {
	newest := protocol.ScrapeMembers{Nodes: s.members.Load().Nodes}
	for _, m := range live {
		set, _ := protocol.ScrapeMembersAttr.Get(m).LastKnown()
		if set.Version > newest.Version {
			newest = set
		}
	}
	if newest.Version == 0 {
		newest.Nodes = s.localPolicy.next(newest.Nodes, s.observeMembers(s.cluster.Roster))
	}
	s.members.Store(&newest)
	return newest
}
