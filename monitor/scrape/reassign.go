// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"errors"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// Changes of the members and of their attributes cause a notification. Changes of the Raft
// configuration, of this node's readiness and of the results of scrapes are polled.
const (
	idlePollInterval = time.Second
	// memberPollInterval applies while targets are likely to move.
	memberPollInterval = 500 * time.Millisecond
)

// runAssignment sends this node's targets to the scrape manager whenever the discovered targets or
// the assignment change, until s.ctx is done. A new assignment takes effect immediately. Discovery
// updates take effect at most once per s.discoveryInterval.
func (s *Scraper) runAssignment() {
	c := catalog{logger: s.logger, jobs: &jobConfigs{}}
	handingOver, withholding := handover{}, &withholder{}
	var nextRead time.Time
	for {
		reclassified := c.setSharedAddresses(s.cluster.Roster.SharedAddresses())
		allJobs := s.retryPools.Swap(false)
		if jobs := s.effective.Load(); jobs != c.jobs && *jobs != nil {
			c.jobs, allJobs = jobs, true
			c.readDiscovery() // New settings apply only to their own discovery results.
			s.targetLimit.update(&c)
		}
		outdated := allJobs || reclassified
		if !time.Now().Before(nextRead) && s.discovered.Swap(false) && c.sets != nil {
			if c.readDiscovery() {
				outdated = true
			}
			s.targetLimit.update(&c)
			nextRead = time.Now().Add(s.discoveryInterval)
		}
		s.updateDeclined()
		changed, now := s.cluster.Roster.MembersChanged(), s.currentAssignment()
		now.withheld = withholding.update(s.agreement.Binding(), &c, outdated, now, s.comparer)
		inv := s.inventory.Load()
		handedOver := handingOver.finish(inv, s.comparer.latest())
		if c.sets != nil && (outdated || handedOver || !reflect.DeepEqual(now, &inv.assignment)) {
			s.updateTargets(c, now, handingOver, allJobs)
		}
		wait := timeutil.Until(idlePollInterval)
		own := s.participation.Load()
		if len(handingOver) > 0 || own.cutOff || !own.wasReady {
			wait = timeutil.Until(memberPollInterval)
		}
		if s.discovered.Load() {
			wait = min(wait, time.Until(nextRead))
		}
		select {
		case <-s.ctx.Done():
			return
		case <-changed:
		case <-time.After(wait):
		case <-s.wake:
		}
	}
}

// currentAssignment computes the assignment.
//
// A node that offers to scrape takes its share even if it is not a member: its commits prove that it
// has recovered. A member that withdraws keeps its share while there is a leader that has yet to
// remove it, so that no scrape is missed.
func (s *Scraper) currentAssignment() *assignment {
	peers := s.comparer.latest()
	now := &assignment{self: s.cluster.Roster.ID(), missing: peers.missing, declined: keySets{}}
	maps.Copy(now.declined, peers.declined)
	now.declined[now.self] = s.declined.Load().keys
	if len(now.declined[now.self]) > 0 {
		now.turn = time.Duration(time.Now().UnixNano()).Truncate(turnPeriod)
	}
	if machines, many := s.cluster.Roster.Machines(); many {
		now.machines = machinesOf(machines)
	}
	live := s.cluster.Roster.Members()
	s.machines.update(now.machines, live)
	majorityGone := 2*len(live) <= len(s.agreement.View().Voters)
	isIsland, covered := s.islandRole(peers)
	if isIsland {
		s.standing.setRole(role{isIsland: true, isolated: majorityGone, independent: true, contested: s.mayHaveRivals(nil)}, false)
		return s.assignAll(now, live)
	}
	set := s.currentMembers(live)
	members := set.Nodes
	now.shares = set.Shares
	isMember := slices.Contains(members, now.self)
	own := s.updateParticipation(s.cluster.Ready(), isMember)
	leader, known := s.cluster.Roster.Leader()
	awaitsRemoval := isMember && own.wasReady && known
	takesShare := !covered && (own.offers || awaitsRemoval)
	now.members = without(members, now.self)
	for _, m := range live {
		if m.ID == now.self && takesShare && (isMember || !m.Unreachable) {
			now.members = append(now.members, m.ID)
		}
		scrapesLocal := protocol.LocalScrapingAttr.Get(m).Reported() || !hasWithdrawn(m)
		if scrapesLocal && !m.Unreachable && !slices.Contains(now.members, m.ID) {
			now.localOnly = append(now.localOnly, m.ID)
		}
	}
	slices.Sort(now.members)
	partners := members
	if majorityGone || !isMember {
		partners = nil
	}
	mustProveCommits := !isMember && s.commits.failing(time.Now())
	s.standing.setRole(role{
		isMember: isMember, isolated: majorityGone, independent: majorityGone || mustProveCommits,
		contested: s.mayHaveRivals(partners),
	}, s.stopping.Load())
	switch {
	case majorityGone && takesShare:
		// No set can be committed. The scrapes wait in the queue, and go into the coming island.
		now.candidates = []string{now.self}
	case s.mode != ShardLeader || slices.ContainsFunc(live, func(m cluster.Member) bool { return protocol.ScrapeStateAttr.Get(m).Value.Spreads }):
		now.candidates = now.members
	case known:
		now.candidates = []string{leader} // The other members scrape what the leader cannot.
	}
	return now
}

// assignAll completes the assignment of an island, which needs no quorum to own all targets.
func (s *Scraper) assignAll(a *assignment, live []cluster.Member) *assignment {
	for _, m := range live { // The local targets of the survivors are not down.
		a.localOnly = append(a.localOnly, m.ID)
	}
	err := s.cluster.Ready()
	if !MustStopScraping(err) || errors.Is(err, cluster.ErrDiskFull) { // An island needs no disk.
		err = nil
	}
	own := s.updateParticipation(err, false)
	if own.offers {
		a.members, a.candidates = []string{a.self}, []string{a.self}
	}
	if !own.localOnly {
		a.localOnly = without(a.localOnly, a.self)
	}
	return a
}

// without returns a copy of nodes that lacks the excluded ones.
func without(nodes []string, excluded ...string) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(id string) bool { return slices.Contains(excluded, id) })
}

// updateTargets sends the scrape manager the targets that this node owns under the assignment to,
// plus those that it is still handing over. Without allJobs, it omits the jobs that are unchanged.
func (s *Scraper) updateTargets(c catalog, to *assignment, handingOver handover, allJobs bool) {
	before := s.inventory.Load()
	inv := before.next(c, to)
	movedIn, movedOut := handingOver.start(before, inv)
	s.moves.WithLabelValues("in").Add(float64(movedIn))
	s.moves.WithLabelValues("out").Add(float64(movedOut))
	if !slices.Equal(before.members, to.members) {
		s.logger.Info("Scrape target assignment changed", "members", to.members, "targets_in", movedIn, "targets_out", movedOut)
	}
	handingOver.finish(inv, s.comparer.latest())
	for id, t := range handingOver {
		inv.own[id.job] = append(inv.own[id.job], t.target)
		inv.scraped++
	}
	s.inventory.Store(inv)
	signal(s.newInventory)
	s.targets.Set(float64(inv.scraped))

	if allJobs {
		before = &inventory{}
	}
	changed := inv.changesSince(before)
	s.managerMu.Lock()
	defer s.managerMu.Unlock()
	// The manager would relabel the targets with whichever settings it has by now.
	if c.jobs != s.effective.Load() || s.ctx.Err() != nil {
		return
	}
	if err := s.schedule.update(changed); err != nil {
		s.applyFailures.Inc()
		s.logger.Error("Cannot start to scrape the targets of this node", "err", err)
	}
}
