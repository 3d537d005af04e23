// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"reflect"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
)

// Changes of the members and of their attributes cause a notification. Changes of the Raft
// configuration, of this node's readiness and of the results of scrapes are polled.
const (
	idlePollInterval = time.Second
	// memberPollInterval applies while targets are likely to move.
	memberPollInterval = 500 * time.Millisecond
)

// runAssignment passes this node's targets to the pools whenever the discovered targets or
// the assignment change, until s.ctx is done. A new assignment takes effect immediately. Discovery
// updates take effect at most once per s.discoveryInterval.
func (s *Scraper) runAssignment() {
	c := catalog{logger: s.logger, jobs: &jobConfigs{}}
	handingOver, withholding := handover{}, &withholder{}
	var nextRead time.Time
	for {
		reclassified := c.setSharedAddresses(s.cluster.Roster.SharedAddresses())
		allJobs := s.retryPools.Swap(false)
		jobs := s.effective.Load()
		if jobs != c.jobs && *jobs != nil {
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
		changed := s.cluster.Roster.MembersChanged()
		now := s.stepAssignment()
		now.withheld = withholding.update(s.agreement.Binding(), &c, outdated, now, s.comparer)
		inv := s.inventory.Load()
		handedOver := handingOver.finish(inv, s.comparer.latest())
		if c.sets != nil && (outdated || handedOver || !reflect.DeepEqual(now, &inv.assignment)) {
			s.updateTargets(c, now, handingOver, allJobs)
		}
		wait := timeutil.Until(idlePollInterval)
		own := s.assignState.Load()
		if len(handingOver) > 0 || own.CutOff || !own.WasReady {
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

// stepAssignment observes the cluster, publishes this node's next state, and returns its assignment.
func (s *Scraper) stepAssignment() *assignment {
	before := s.assignState.Load()
	state, decision := assign.Step(*before, s.observeNode(before.LostJob))
	s.cluster.Island.SetLacksTargets(decision.LacksTargets)
	s.assignState.Store(&state)
	if decision.ForgetFailures {
		s.commits.forgetFailures()
	}
	s.standing.setRole(&state, decision.NewEpoch)
	return &assignment{Assignment: decision.Assignment}
}

// updateTargets gives the pools the targets that this node owns under the assignment to,
// plus those that it is still handing over. Without allJobs, it omits the jobs that are unchanged.
func (s *Scraper) updateTargets(c catalog, to *assignment, handingOver handover, allJobs bool) {
	before := s.inventory.Load()
	inv := before.next(c, to)
	movedIn, movedOut := handingOver.start(before, inv)
	s.moves.WithLabelValues("in").Add(float64(movedIn))
	s.moves.WithLabelValues("out").Add(float64(movedOut))
	if !slices.Equal(before.Members, to.Members) {
		s.logger.Info("Scrape target assignment changed", "members", to.Members, "targets_in", movedIn, "targets_out", movedOut)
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
	s.poolsMu.Lock()
	defer s.poolsMu.Unlock()
	// The pools may have other settings by now, which would give other targets.
	if c.jobs == s.effective.Load() && s.ctx.Err() == nil {
		s.schedule.update(changed)
	}
}
