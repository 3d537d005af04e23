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
		changed, now := s.cluster.MembersChanged(), s.currentAssignment()
		s.withheld.Store(withholding.update(s.agreement.Binding(), &c, outdated, now, s.comparer))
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

// currentAssignment computes the assignment.
//
// A node that offers to scrape takes its share even if it is not a member: its commits prove that it
// has recovered, and older releases count on it. A member that withdraws keeps its share while there
// is a leader that has yet to remove it, so that no scrape is missed.
func (s *Scraper) currentAssignment() *assignment {
	peers := s.comparer.latest()
	now := &assignment{self: s.cluster.ID(), missing: peers.missing, declined: keySets{}}
	maps.Copy(now.declined, peers.declined)
	now.declined[now.self] = s.declined.Load().set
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
	// No target can be left to a peer whose targets are unknown.
	now.members = without(without(members, peers.unknown...), now.self)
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
	s.presence.update(c, current, s.withheld.Load().outvoted)
	s.targets.Set(float64(targets.count()))
	s.active.Store(&activeJobs{c.configs, targets})
	s.targetLimit.update(c, targets)
	s.feed.send(c.jobs, sets)
}
