// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package decisions

import (
	"math/bits"
	"time"

	"github.com/deucaliondb/deucalion/monitor/island/trigger"
	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
)

// This file takes the place of the loops in packages island and scrape.

const targetCount = 12

// targets is a set of targets, with one bit for each.
type targets uint

func (t targets) count() int { return bits.OnesCount(uint(t)) }

// node is a machine, which outlasts its processes.
type node struct {
	*cluster
	*process // Nil after a crash.
	id       string

	lowDisk    bool
	lagging    bool
	wrongClock bool
	lostJob    bool
	delay      time.Duration // Of its reports.
	hasStore   bool          // Whether it has unmerged samples of island mode.
	applied    assign.Set
}

// process holds what a crash loses.
type process struct {
	started time.Time
	frozen  bool
	failed  bool

	peers      map[*node]peer
	reports    []report // Its own, with the newest last.
	leaderID   string
	leaderSeen time.Time
	contact    time.Time // When it last saw the cluster commit.
	caughtUp   time.Time // When it had last applied all commits.

	trigger   trigger.State
	nextCheck time.Time
	period    trigger.Period
	episode   trigger.Episode

	scraper      assign.State
	term         assign.LeaderState
	scraped      targets
	lacksTargets bool
	waitingSince time.Time // Zero while its scrapes are stored.
}

func (n *node) isRunning() bool { return n.process != nil && !n.frozen }

func (n *node) isIsland() bool { return n.isRunning() && n.episode.Active() }

func (n *node) start() {
	period := trigger.Period{LastContact: n.now}
	n.process = &process{
		started: n.now,
		peers:   map[*node]peer{},
		trigger: trigger.NewState(n.now, period, n.hasStore),
		period:  period,
		scraper: assign.NewState(n.now),
	}
	n.scheduleCheck()
}

func (n *node) crash() {
	n.process = nil
	if n.leader == n {
		n.leader = nil
	}
}

func (n *node) scheduleCheck() {
	interval := n.trigger.Interval()
	n.nextCheck = n.now.Truncate(interval).Add(interval)
}

func (n *node) stepIsland() {
	if n.now.Before(n.nextCheck) {
		return
	}
	view := trigger.View{
		Node:            n.observeNode(),
		ID:              n.id,
		Leader:          n.leaderID,
		Voters:          n.voterIDs,
		Members:         n.observeMembers(),
		HasQuorum:       n.isMajority(n.hears),
		ElectionTimeout: n.electionTimeout,
	}
	next, decision := trigger.Step(n.trigger, view)
	n.trigger = next
	n.period = decision.Period
	n.scheduleCheck()
	switch decision.Action {
	case trigger.StayOut:
	case trigger.Enter:
		n.episode = trigger.Episode{Since: n.now, LowDisks: view.OnlyLacksSpace()}
		n.hasStore = true
	case trigger.Stay:
		n.episode.LowDisks = view.OnlyLacksSpace()
	case trigger.Yield:
		n.episode = trigger.Episode{}
	case trigger.Return:
		n.episode = trigger.Episode{}
		n.hasStore = false // The merge takes no time.
	}
}

func (n *node) stepScraper() {
	view := assign.View{
		Cluster:     n.observeScrapers(),
		Voters:      n.voterIDs,
		Exited:      ids(n.where(func(other *node) bool { return n.peers[other].exited })),
		Readiness:   n.readiness(),
		Spreads:     true,
		Idle:        n.scraped == 0,
		CommitsFail: n.commitWait() >= commitStallDelay,
		IsIsland:    n.observeNode().Island.ScrapesAlone(),
		LostJob:     n.lostJob,
		Covered:     !n.episode.Active() && n.period.LeavesTargets(n.observeMembers()),
	}
	next, decision := assign.Step(n.scraper, view)
	n.scraper = next
	n.lacksTargets = decision.LacksTargets
	n.scraped = 0
	for i := range targetCount {
		key := uint64(i) * 43 // Spread out, because a partial share is a range of keys.
		if decision.Assignment.Owner(assign.Target{Key: key}) == n.id {
			n.scraped |= 1 << i
		}
	}
	if n.leader == n {
		n.stepLeader(view.Cluster)
	}
}

func (n *node) stepLeader(c assign.Cluster) {
	view := assign.LeaderView{Cluster: c, Committed: n.applied, Series: n.series, LastIsolated: n.scraper.LastIsolated}
	next, set := assign.StepLeader(n.term, view)
	n.term = next
	if set != nil && n.commits(n) {
		n.committed = *set
	}
}

func (n *node) publish() {
	self := n.observeNode()
	r := report{lowDisk: n.lowDisk, island: trigger.Member{IslandSince: n.episode.Since, Covers: self.Covers()}}
	if !self.Island.ScrapesAlone() {
		r.scrape = assign.Report{
			Offers:       n.scraper.Offers,
			LocalOnly:    n.scraper.LocalOnly,
			HasState:     true,
			CannotCommit: n.scraper.CannotCommit(assign.Commits{Stuck: n.commitWait() >= commitStallDelay}),
			Isolated:     n.scraper.Isolated,
			Spreads:      true,
		}
	}
	r.scrape.Set = n.applied
	n.reports = append(n.reports, r)
	if len(n.reports) > int(maxReportDelay/tick)+1 {
		n.reports = n.reports[1:]
	}
}

// rules reports whether n evaluates rules and sends alerts.
func (n *node) rules() bool {
	if !n.isRunning() {
		return false
	}
	ruling := n.observeNode().Ruling()
	isConfirmedLeader := n.leader == n && n.canLead(n)
	inPeriod := !n.period.Ended && !n.period.MayHaveIslands(n.now, n.islandAfter)
	return ruling == trigger.RulesAsIsland || ruling == trigger.RulesAsLeader && isConfirmedLeader && inPeriod
}

func ids(nodes []*node) (ids []string) {
	for _, n := range nodes {
		ids = append(ids, n.id)
	}
	return ids
}
