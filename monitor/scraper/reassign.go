// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/internal/util/tick"
)

// memberPollInterval is how often the member list is read without a notification from gossip. The
// list also depends on the Raft configuration, whose changes cause no notification.
const memberPollInterval = 500 * time.Millisecond

// firstDiscoveryTimeout is how long a node waits for its first discovery update before it reports
// that it has no targets. Without any jobs, that update never comes.
const firstDiscoveryTimeout = 10 * time.Second

// runAssignment sends this node's targets to the scrape manager whenever the discovered targets or
// the assignment change, until s.ctx is done. A new assignment takes effect immediately. Discovery
// updates take effect at most once per s.discoveryInterval.
func (s *Scraper) runAssignment() {
	c := catalog{logger: s.logger, jobs: &jobConfigs{}}
	current, handingOver, withholding := &assignment{}, handover{}, &withholder{}
	var pending bool         // Whether discovery has results that are not applied yet.
	var due <-chan time.Time // Fires when the next update is allowed. Nil if it is allowed now.
	clock := newWallClock()
	firstDiscovery := time.After(firstDiscoveryTimeout)
	for {
		outdated := s.retryPools.Swap(false)
		if by := clock.jump(); by != 0 && c.sets != nil {
			s.logger.Info("System clock jumped, restarting scrapes", "by", by)
			s.stopAllScrapes(c)
			outdated = true
		}
		if jobs := s.effective.Load(); jobs != c.jobs {
			c.jobs, c.relabeled, outdated = jobs, nil, true
			if c.sets != nil {
				c.readDiscovery() // New settings apply only to their own discovery results.
			}
		}
		if due == nil && pending {
			c.readDiscovery()
			pending, due, outdated = false, time.After(s.discoveryInterval), true
		}
		changed, now := s.cluster.MembersChanged(), s.currentAssignment()
		s.withheld.Store(withholding.update(s.agreement.Binding(), &c, outdated, now, s.comparer))
		now.superseded = s.withheld.Load().targets
		handedOver := handingOver.finish(s.inventory.Load(), current, s.comparer.latest())
		if c.sets != nil && (outdated || handedOver || !reflect.DeepEqual(now, current)) {
			s.updateTargets(c, current, now, handingOver)
		}
		current = now
		select {
		case <-s.ctx.Done():
			return
		case <-changed:
		case <-tick.Next(memberPollInterval):
		case <-s.wake:
		case <-s.discovery.SyncCh():
			pending = true
		case <-firstDiscovery:
			s.comparer.setOwn(s.inventory.Load().keys)
		case <-due:
			due = nil
		}
	}
}

// currentAssignment computes the assignment.
//
// A node that offers to scrape takes its share even if it is not a member: its commits prove that it
// has recovered, and older releases count on it. A member that withdraws keeps its share while there
// is a leader that has yet to remove it, so that no scrape is missed.
func (s *Scraper) currentAssignment() *assignment {
	peers := s.comparer.latest()
	now := &assignment{self: s.cluster.ID(), missing: peers.missing, declined: keySets{}}
	maps.Copy(now.declined, peers.declined)
	now.declined[now.self] = s.declined.Load().keys
	if machines, many := s.cluster.Machines(); many {
		now.machines = machinesOf(machines)
	}
	live := s.cluster.Members()
	isIsland, covered := s.islandRole()
	var members []string
	if !isIsland {
		members = s.currentMembers(live)
	}
	isMember := slices.Contains(members, now.self)
	own := s.updateParticipation(isMember)
	leader, known := s.cluster.Leader()
	awaitsRemoval := isMember && own.wasReady && known
	takesShare := !covered && (own.offers || awaitsRemoval)
	now.members = without(members, now.self)
	var outdated []string // Releases that do not take over declined targets.
	for _, m := range live {
		if m.ID == now.self && takesShare && (isMember || !m.Unreachable) {
			now.members = append(now.members, m.ID)
		}
		scrapesLocal := localScrapingAttribute.Get(m).Reported() || !hasWithdrawn(m)
		if scrapesLocal && !m.Unreachable && !slices.Contains(now.members, m.ID) {
			now.localOnly = append(now.localOnly, m.ID)
		}
		if scrapingAttribute.Get(m).Reported() && !stateAttribute.Get(m).Reported() {
			outdated = append(outdated, m.ID)
		}
	}
	slices.Sort(now.members)
	now.successors = without(now.members, outdated...)
	switch majorityGone := 2*len(live) <= len(s.agreement.View().Voters); {
	case majorityGone && takesShare:
		// No set can be committed. The scrapes wait in the queue, and go into the coming island.
		now.candidates = []string{now.self}
	case s.mode != ShardLeader:
		now.candidates = now.members
	case known:
		now.candidates = []string{leader} // The other members scrape what the leader cannot.
	}
	return now
}

// islandRole is island.ScraperView.IslandRole for any Cluster.
func (s *Scraper) islandRole() (isIsland, covered bool) {
	if c, ok := s.cluster.(interface{ IslandRole() (bool, bool) }); ok {
		return c.IslandRole()
	}
	return false, false
}

// without returns a copy of nodes that lacks the excluded ones.
func without(nodes []string, excluded ...string) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(id string) bool { return slices.Contains(excluded, id) })
}

// updateTargets sends the scrape manager the targets that this node owns under the assignment to,
// plus those that it is still handing over.
func (s *Scraper) updateTargets(c catalog, from, to *assignment, handingOver handover) {
	before := s.inventory.Load()
	inv := before.next(c, to)
	inv.outvoted = s.withheld.Load().outvoted
	movedIn, movedOut := handingOver.start(before, inv)
	s.moves.WithLabelValues("in").Add(float64(movedIn))
	s.moves.WithLabelValues("out").Add(float64(movedOut))
	if movedIn+movedOut > 0 || !slices.Equal(from.members, to.members) {
		s.logger.Info("Scrape target assignment changed", "members", to.members, "targets_in", movedIn, "targets_out", movedOut)
	}
	handingOver.finish(inv, to, s.comparer.latest())
	for _, t := range handingOver {
		inv.own.add(t.target)
		inv.scraped++
	}
	s.inventory.Store(inv)
	s.comparer.setOwn(inv.keys)
	s.targets.Set(float64(inv.scraped))
	s.targetLimit.update(&c)
	s.feed.send(c.jobs, inv.own)
}
