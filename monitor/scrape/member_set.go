// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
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
	leader := assign.NewLeaderState(time.Now())
	for term.Err() == nil {
		changed := node.Roster.MembersChanged()
		committed, _, _ := membersKey.Get(state) // An undecodable set is replaced.
		view := assign.LeaderView{
			Cluster:      s.observeCluster(node.Roster),
			Committed:    assign.Set(committed),
			Series:       state.SeriesCount(),
			LastIsolated: s.assignState.Load().LastIsolated,
		}
		var next *assign.Set
		leader, next = assign.StepLeader(leader, view)
		if next != nil {
			s.commitMembers(term, node, protocol.ScrapeMembers(*next))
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
