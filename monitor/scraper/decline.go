// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/internal/attribute"
)

// stateAttribute describes the scrapes that a node cannot do. Older versions do not report it. They
// do not read it either, so they never take over a declined target.
var stateAttribute = attribute.NewKey[scrapeState]("scrape_state")

// scrapeState is the value of stateAttribute.
type scrapeState struct {
	// DeclinedHash is the hash of the list at declinedPath. It is empty if the list is.
	DeclinedHash string `json:"declined_hash,omitempty"`
	// CannotCommit is true while the node is cut off from the leader, or its commits fail or stall.
	CannotCommit bool `json:"cannot_commit,omitempty"`
	// JobsHash is a hash of the loaded jobs, for the status of the cluster. It is empty before the first configuration.
	JobsHash string `json:"jobs_hash,omitempty"`
	// SourcesHash is the hash of the list at sourcesPath.
	SourcesHash string `json:"sources_hash,omitempty"`
	Spreads     bool   `json:"spreads,omitempty"` // See Options.Mode.
}

const (
	// declinedPath is the peer endpoint that serves the keys of the targets that a node declines.
	declinedPath = "/scrape/declined"
	// declineInterval is how often a node looks for failed scrapes and collects probe results.
	declineInterval = 500 * time.Millisecond
)

// declinedTargets is the immutable set of targets that this node leaves to other nodes.
type declinedTargets struct {
	targetList           // Also holds the jobKey of each of withheld.jobs.
	failedPools []string // The jobs whose scrape pools failed to start, sorted.
	cause       string   // The job and the error of one failed pool, or else of one unreachable target.

	unable int // The number of targets in the list that this node fails to scrape.
}

// state returns the value of stateAttribute.
func (s *Scraper) state() scrapeState {
	jobsHash, _ := s.jobsHash.Load().(string)
	return scrapeState{
		DeclinedHash: s.declined.Load().hash, CannotCommit: s.cannotCommit(), JobsHash: jobsHash,
		SourcesHash: s.inventory.Load().withheld.sources.hash, Spreads: s.mode != ShardLeader,
	}
}

// decliner finds the targets that this node cannot scrape. Not safe for concurrent use.
type decliner struct {
	scraper *Scraper
	failing map[uint64]*failingTarget
	keys    map[*scrape.Target]uint64 // Caches the keys of the failing targets.
}

// update advances the probes, and publishes the declined targets.
func (d *decliner) update() {
	s := d.scraper
	if !s.managerBusy.TryLock() {
		return // The targets are about to change.
	}
	active := s.manager.TargetsActive()
	s.managerBusy.Unlock()
	inv := s.inventory.Load()
	due := d.dueTargets(d.failedScrapes(inv, active), time.Now())
	d.probeLocally(due)
	d.probeFromPeers(s.ctx, due)
	d.probeLocally(due) // Starts this node's turn without waiting for the next tick.
	s.prober.prune()
	d.publish(inv, s.failedPools(inv, active))
}

// failedPools returns the errors of the jobs whose scrape pools cannot start, because their HTTP
// clients cannot be created. The scrape manager only logs such a failure and tries again with its
// next update, so failedPools causes an update once the error is gone.
func (s *Scraper) failedPools(inv *inventory, active map[string][]*scrape.Target) map[string]error {
	failed := map[string]error{}
	for job, groups := range inv.sets {
		if _, running := active[job]; running || len(groups) == 0 {
			continue
		}
		_, err := s.clients.create((*inv.jobs)[job].ScrapeConfig)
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

// failedScrapes returns the movable targets whose latest scrape failed in a way that may depend on
// this node.
func (d *decliner) failedScrapes(inv *inventory, active map[string][]*scrape.Target) map[uint64]error {
	out, keys := map[uint64]error{}, map[*scrape.Target]uint64{}
	for job, targets := range active {
		for _, t := range targets {
			err := t.LastError()
			if !mayDependOnNode(err) {
				continue
			}
			key, cached := d.keys[t]
			if !cached {
				key = targetKey(job, t.URL().String())
			}
			keys[t] = key
			if _, ok := inv.movable[key]; ok {
				out[key] = err
			}
		}
	}
	d.keys = keys
	return out
}

// dueTargets updates d.failing from the failed scrapes, and returns the targets to probe.
func (d *decliner) dueTargets(failed map[uint64]error, now time.Time) map[uint64]*failingTarget {
	for key := range failed {
		if d.failing[key] == nil {
			d.failing[key] = &failingTarget{due: now}
		}
	}
	due := map[uint64]*failingTarget{}
	for key, t := range d.failing {
		if t.recordScrape(failed[key], now) {
			due[key] = t
		} else if now.Sub(t.lastFailing) > probeMemory {
			delete(d.failing, key)
		}
	}
	return due
}

// probeLocally starts the probes for which it is this node's turn, and records their results.
func (d *decliner) probeLocally(targets map[uint64]*failingTarget) {
	declined := d.scraper.declined.Load()
	faulty := declined.unable >= massFailure && len(declined.failedPools) == 0
	for key, t := range targets {
		age := time.Since(t.due)
		if !t.ownTurn || age < 0 {
			continue
		}
		if faulty && !t.declined && !t.flapping() {
			t.decline(time.Now())
			continue
		}
		status := d.scraper.prober.check(probeRequest{key, age})
		if status == probeUnknown {
			t.backOff(time.Now())
		} else if status != probePending {
			t.recordOwnProbe(status == probeFailed, time.Now())
		}
	}
}

// probeFromPeers does the same for the peers' turn, which lasts until one peer reaches the target
// or none has a probe pending.
func (d *decliner) probeFromPeers(ctx context.Context, targets map[uint64]*failingTarget) {
	var requests []probeRequest
	for key, t := range targets { // The random order keeps a full batch from starving any target.
		age := time.Since(t.due)
		if !t.ownTurn && age >= 0 && len(requests) < maxProbeBatch {
			requests = append(requests, probeRequest{key, age})
		}
	}
	if len(requests) == 0 {
		return
	}
	results := make([][]probeStatus, len(requests))
	peers := d.scraper.peers
	for _, m := range peers.Members() {
		// A peer that is an island reports no state, and one in a stalled cluster cannot commit. Either
		// could still replace this node if it is an island.
		state := stateAttribute.Get(m)
		canTakeOver := scrapingAttribute.Get(m).Reported() && state.State == attribute.Present && !state.Value.CannotCommit
		canReplace := d.scraper.agreement.Suspended() && !m.Stale
		if m.ID == peers.ID() || !canTakeOver && !canReplace {
			continue
		}
		var statuses []probeStatus
		peers.reportFailure(ctx, "Cannot ask another node to probe failing targets, will retry", m, peers.call(ctx, m, probePath, requests, &statuses))
		for i := range min(len(statuses), len(requests)) {
			results[i] = append(results[i], statuses[i])
		}
	}
	for i, r := range requests {
		reached := slices.Contains(results[i], probeSucceeded)
		if reached || !slices.Contains(results[i], probePending) {
			targets[r.Key].recordPeerProbes(reached, time.Now())
		}
	}
}

// publish updates s.declined if it has changed.
func (d *decliner) publish(inv *inventory, failedPools map[string]error) {
	next, set := &declinedTargets{failedPools: slices.Sorted(maps.Keys(failedPools))}, map[uint64]bool{}
	var example uint64 // The largest key, so that the cause is stable.
	for key, t := range d.failing {
		if t.declined && inv.movable[key] != nil {
			set[key], example = true, max(example, key)
		}
	}
	if len(failedPools) > 0 {
		next.cause = describeFailure(next.failedPools[0], failedPools[next.failedPools[0]])
		for t := range inv.all {
			if failedPools[t.job.JobName] != nil {
				set[t.key] = true
			}
		}
	} else if len(set) > 0 {
		next.cause = describeFailure(inv.movable[example].job.JobName, d.failing[example].err)
	}
	next.unable = len(set)
	withheld := inv.withheld
	for _, job := range withheld.jobs {
		set[jobKey(job)] = true
	}
	maps.Copy(set, withheld.targets)
	if len(set) > 0 {
		next.targetList = newTargetList(slices.Sorted(maps.Keys(set)))
	}
	if !reflect.DeepEqual(next, d.scraper.declined.Load()) {
		d.scraper.declined.Store(next)
		d.scraper.wakeUp()
	}
}
