// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"maps"
	"slices"
	"sync"

	common "github.com/prometheus/common/config"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
)

// declinedTargets is the immutable set of targets that this node leaves to other nodes.
type declinedTargets struct {
	targetList           // Also holds the jobKey of each of withheld.jobs, and results of assign.TurnKey.
	failedPools []string // The jobs whose scrape pools failed to start, sorted.
	cause       string   // The job and the error of one failed pool, or else of one unreachable target.

	unable int // The number of targets in the list that this node is known to fail at.
	// suspected also counts those for which no trial has confirmed that.
	suspected int
}

// state returns the value of protocol.ScrapeStateAttr.
func (s *Scraper) state() protocol.ScrapeState {
	jobsHash, _ := s.jobsHash.Load().(string)
	return protocol.ScrapeState{
		DeclinedHash: s.declined.Load().hash, CannotCommit: s.cannotCommit(), JobsHash: jobsHash,
		SourcesHash: s.inventory.Load().withheld.sources.hash, Spreads: s.mode != ShardLeader,
		Isolated: s.standing.get().Isolated, Backlogged: s.schedule.waiting.Load() > 0, Overloaded: s.isOverloaded(),
	}
}

// failedPools returns the errors of the jobs whose scrape pools cannot start, because their HTTP
// clients cannot be created. Pools only logs such a failure and tries again with the job's
// next update, so failedPools causes an update once the error is gone.
func (s *Scraper) failedPools(inv *inventory) map[string]error {
	failed, running := map[string]error{}, s.pools.ScrapePools()
	slices.Sort(running)
	for job, groups := range inv.sets {
		_, isRunning := slices.BinarySearch(running, job)
		if isRunning || len(groups) == 0 {
			continue
		}
		_, err := common.NewClientFromConfig((*inv.jobs)[job].HTTPClientConfig, job, s.pools.clientOptions...)
		if err == nil {
			s.retryPools.Store(true)
			continue
		}
		failed[job] = err
		if !slices.Contains(s.declined.Load().failedPools, job) {
			s.logger.Warn("Scrape pool failed to start, leaving its targets to other nodes until it does", "job", job, "err", err)
		}
	}
	return failed
}

// updateDeclined updates s.declined. Only runAssignment calls it.
func (s *Scraper) updateDeclined() {
	inv := s.inventory.Load()
	failedPools := s.failedPools(inv)
	next, set := &declinedTargets{failedPools: slices.Sorted(maps.Keys(failedPools))}, map[uint64]bool{}
	if len(failedPools) > 0 {
		for t := range inv.all {
			if failedPools[t.job.JobName] != nil {
				set[t.key] = true
			}
		}
		next.unable, next.suspected = len(set), len(set)
	}
	for _, job := range inv.withheld.jobs {
		set[jobKey(job)] = true
	}
	maps.Copy(set, inv.withheld.targets)
	s.declineFailures(inv, next, set)
	if len(failedPools) > 0 {
		next.cause = describeFailure(next.failedPools[0], failedPools[next.failedPools[0]])
	}
	if len(set) > 0 {
		next.targetList = newTargetList(slices.Sorted(maps.Keys(set)))
	}
	if s.declined.Swap(next).hash != next.hash {
		s.cluster.Reporter.AttributesChanged() // The change moves targets, so the peers must know at once.
	}
}

// declineFailures adds the targets whose last scrape has failed to set, and counts them in next.
func (s *Scraper) declineFailures(inv *inventory, next *declinedTargets, set map[uint64]bool) {
	r, own := &s.reachability, s.standing.get()
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.jobs) == 0 {
		return
	}
	allowTrials := own.IsMember && !own.Independent
	r.review(evidence{inventory: inv, standing: own, lastValue: s.lastValue, upWriters: sync.OnceValue(inv.countUpWriters), allowTrials: allowTrials})
	var example uint64 // The largest key, so that the cause is stable.
	for key, f := range r.failures {
		if set[key] {
			continue
		}
		faulty := r.jobs[f.id.job].isFaulty()
		if !f.onTrial {
			set[key] = true
		}
		if !f.onTrial && !faulty {
			set[assign.TurnKey(key)] = true
		}
		if !f.suspect || !f.served && !f.wasTrial {
			continue
		}
		next.suspected++
		if faulty {
			next.unable++
			example = max(example, key)
		}
	}
	if f := r.failures[example]; f != nil {
		next.cause = describeFailure(f.id.job, f.err)
	}
}
