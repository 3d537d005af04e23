// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/util/tick"
)

// memberPollInterval is how often the member list is read without a notification from gossip. The
// list also depends on the Raft configuration, whose changes cause no notification.
const memberPollInterval = 500 * time.Millisecond

// maxLeaderless is how long a participating node keeps its assignment without seeing the leader in
// the member list. A partitioned node stops participating earlier.
const maxLeaderless = 20 * time.Second

// firstDiscoveryTimeout is how long a node waits for its first discovery update before it reports
// that it has no targets. Without any jobs, that update never comes.
const firstDiscoveryTimeout = 10 * time.Second

// runAssignment sends this node's targets to the scrape manager whenever the discovered targets or
// the assignment change, until s.ctx is done. A new assignment takes effect immediately. Discovery
// updates take effect at most once per s.discoveryInterval.
func (s *Scraper) runAssignment() {
	c := catalog{logger: s.logger, jobs: &jobConfigs{}}
	current, handingOver, withholding := &assignment{}, &handover{}, &withholder{}
	var pending bool         // Whether discovery has results that are not applied yet.
	var due <-chan time.Time // Fires when the next update is allowed. Nil if it is allowed now.
	clock := newWallClock()
	firstDiscovery := time.After(firstDiscoveryTimeout)
	for {
		outdated := s.retryPools.Swap(false) || s.lost.due(s.comparer.latest(), time.Now())
		if by := clock.jump(); by != 0 && c.sets != nil {
			s.logger.Info("System clock jumped, restarting scrapes", "by", by)
			s.stopAllScrapes(&c)
			outdated = true
		}
		if jobs := s.effective.Load(); jobs != c.jobs {
			s.switchJobs(&c, jobs)
			outdated = true
		}
		if due == nil && pending {
			c.readDiscovery()
			pending, due, outdated = false, time.After(s.discoveryInterval), true
		}
		changed, now := s.cluster.MembersChanged(), s.currentAssignment(current)
		s.withheld.Store(withholding.update(s.agreement.Binding(), &c, outdated, now, s.peerEndpoints.Load()))
		now.superseded = s.withheld.Load().targets
		if !reflect.DeepEqual(now, current) {
			s.reassign(&c, current, now, handingOver)
			current = now
		} else if outdated && c.sets != nil {
			s.updateTargets(&c, current, handingOver)
		}
		select {
		case <-s.ctx.Done():
			return
		case <-changed:
		case <-tick.Next(memberPollInterval):
		case <-s.wake:
		case <-s.discovery.SyncCh():
			pending = true
		case <-firstDiscovery:
			s.comparer.setOwn(c.keys(current.superseded))
		case <-due:
			due = nil
		case <-handingOver.expired:
			*handingOver = handover{}
			s.updateTargets(&c, current, handingOver)
		}
	}
}

// switchJobs applies new jobs to c, together with their own discovery results.
func (s *Scraper) switchJobs(c *catalog, jobs *jobConfigs) {
	for name, job := range *c.jobs {
		if (*jobs)[name].hash != job.hash {
			s.lost.forget(name) // Its targets change because of the settings, not because of discovery.
		}
	}
	c.jobs, c.configs, c.identities = jobs, jobs.scrapeConfigs(), nil
	if c.sets != nil {
		c.readDiscovery()
	}
}

// currentAssignment computes the assignment, given the previous one.
//
// A node takes its own participation from the member list, as its peers do, so it stops scraping
// when they take over. A node that has just started or is partitioned does not see the leader in
// that list. It keeps the previous members, because otherwise it would consider all other nodes
// dead and scrape every target. If it still participates after maxLeaderless, it can commit, and
// the previous members are too old to rely on.
func (s *Scraper) currentAssignment(before *assignment) *assignment {
	peers := s.comparer.latest()
	now := &assignment{self: s.cluster.ID(), missing: peers.missing, declined: keySets{}}
	maps.Copy(now.declined, peers.declined)
	now.declined[now.self] = s.declined.Load().set
	if machines, many := s.cluster.Machines(); many {
		now.machines = machinesOf(machines)
	}
	leader, known := s.cluster.Leader()
	canCommit := s.canCommit(time.Now())
	seesLeader := false
	for _, m := range s.view.members() {
		seesLeader = seesLeader || known && m.ID == leader
		if localScrapingAttribute.Get(m).Reported() {
			now.localOnly = append(now.localOnly, m.ID)
		}
		state, reportsState := stateAttribute.Get(m).LastKnown()
		// If this node cannot commit either, taking over would only add load.
		unreliable := m.ID != now.self && (state.CannotCommit && canCommit || slices.Contains(peers.unknown, m.ID))
		if !scrapingAttribute.Get(m).Reported() || unreliable {
			continue
		}
		now.members = append(now.members, m.ID)
		if reportsState { // Older versions do not take over declined targets.
			now.successors = append(now.successors, m.ID)
		}
	}
	if canCommit {
		s.settled = now
	} else {
		s.keepSettledMembers(now)
	}
	if seesLeader || !slices.Contains(now.members, now.self) {
		s.leaderlessSince = time.Time{}
	} else if s.leaderlessSince = cmp.Or(s.leaderlessSince, time.Now()); time.Since(s.leaderlessSince) < maxLeaderless {
		now.members, now.successors = before.members, before.successors
	}
	switch {
	case s.mode != ShardLeader:
		now.candidates = now.members
	case s.leading.Load():
		now.candidates = []string{now.self}
	case known && leader != now.self:
		now.candidates = []string{leader} // This node may have to scrape what the leader cannot.
	}
	return now
}

// keepSettledMembers adds the peers of s.settled to a. During a stall of the cluster and shortly
// after it, a peer that seems to have dropped out is probably just slow, and scraping its targets
// would prolong the stall. Only a peer that is gone from a cluster that commits is left out.
func (s *Scraper) keepSettledMembers(a *assignment) {
	if s.settled == nil {
		return
	}
	stalled, heard := s.clusterStalled(time.Now()), s.cluster.Members()
	for _, id := range s.settled.members {
		isHeard := slices.ContainsFunc(heard, func(m cluster.Member) bool { return m.ID == id })
		if id == a.self || slices.Contains(a.members, id) || !isHeard && !stalled {
			continue
		}
		a.members = append(a.members, id)
		if slices.Contains(s.settled.successors, id) {
			a.successors = append(a.successors, id)
		}
	}
	slices.Sort(a.members)
	slices.Sort(a.successors)
}

// clusterStalled reports whether the cluster's progress signal stands still.
func (s *Scraper) clusterStalled(now time.Time) bool {
	c, ok := s.cluster.(interface{ LastLeaderContact() time.Time })
	return ok && now.Sub(c.LastLeaderContact()) >= maxProgressAge
}

// canCommit reports whether this node is fit to take over from peers that cannot commit. It turns
// false earlier and true later than the node's own report, so that a shared stall moves no targets.
// The longer the stall, the more time the peers get to catch up.
func (s *Scraper) canCommit(now time.Time) bool {
	patience := min(max(s.lastCommitFault.Sub(s.firstCommitFault), sharedStallSkew), commitRecoveryDelay)
	recovered := now.Sub(s.lastCommitFault) >= patience
	// A node that has no commit in flight learns of a stall only from the cluster.
	if !s.clusterStalled(now) && s.cluster.Ready() == nil && !s.commits.failing(now) &&
		!s.commits.stalled(now, commitStallDelay-sharedStallSkew) {
		return recovered
	}
	if s.lastCommitFault = now; recovered {
		s.firstCommitFault = now
	}
	return false
}

// reassign switches from one assignment to another.
func (s *Scraper) reassign(c *catalog, from, to *assignment, handingOver *handover) {
	movedIn, movedOut := c.moves(from, to)
	s.moves.WithLabelValues("in").Add(float64(movedIn))
	s.moves.WithLabelValues("out").Add(float64(movedOut.count()))
	handingOver.add(movedOut)
	if c.sets == nil {
		return
	}
	if movedIn > 0 || len(movedOut) > 0 || !slices.Equal(from.members, to.members) {
		s.logger.Info("Scrape target assignment changed",
			"members", to.members, "targets_in", movedIn, "targets_out", movedOut.count())
	}
	s.updateTargets(c, to, handingOver)
}

// updateTargets sends the scrape manager the targets that this node owns, plus those that it is
// still handing over.
func (s *Scraper) updateTargets(c *catalog, current *assignment, handingOver *handover) {
	s.comparer.setOwn(c.keys(current.superseded))
	sets, targets := c.ownTargets(current, handingOver.targets)
	s.retainLostTargets(c, sets, targets)
	s.inventory.Store(newInventory(c, current))
	s.presence.update(c, current, s.withheld.Load().jobs)
	s.targets.Set(float64(targets.count()))
	s.active.Store(&activeJobs{c.configs, targets})
	s.targetLimit.update(c, targets)
	s.feed.send(c.jobs, sets)
}
