// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/attribute"
	"github.com/deucaliondb/deucalion/internal/util/tick"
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
	// JobsHash is the hash of the list at jobsPath. It is empty before the first configuration.
	JobsHash string `json:"jobs_hash,omitempty"`
	// SourcesHash is the hash of the list at sourcesPath.
	SourcesHash string `json:"sources_hash,omitempty"`
}

const (
	// declinedPath is the peer endpoint that serves the keys of the targets that a node declines.
	declinedPath = "/scrape/declined"
	// declineInterval is how often a node looks for failed scrapes and collects probe results.
	declineInterval = 500 * time.Millisecond
	// sharedFaultWindow is how recently a probe must have failed for this node to decline the
	// target together with its owner.
	sharedFaultWindow = time.Minute
)

// declinedTargets is the immutable set of targets that this node leaves to other nodes.
type declinedTargets struct {
	targetList
	set         map[uint64]bool // Also holds the jobKey of each of withheld.jobs.
	failedPools []string        // The jobs whose scrape pools failed to start, sorted.
	cause       string          // The job and the error of one failed pool, or else of one unreachable target.

	unable int // The number of targets in set that this node fails to scrape.
}

// state returns the value of stateAttribute.
func (s *Scraper) state() scrapeState {
	return scrapeState{
		DeclinedHash: s.declined.Load().hash, CannotCommit: s.cannotCommit(), JobsHash: s.jobs.Load().hash,
		SourcesHash: s.withheld.Load().sources.hash,
	}
}

// serveDeclined serves declinedPath.
func (s *Scraper) serveDeclined(w http.ResponseWriter, _ *http.Request) {
	_ = binary.Write(w, binary.LittleEndian, s.declined.Load().keys) // The peer retries on failure.
}

// decliner finds the targets that this node cannot scrape. Not safe for concurrent use.
type decliner struct {
	scraper      *Scraper
	failing      map[uint64]*failingTarget
	keys         map[*scrape.Target]uint64 // Caches the keys of the failing targets.
	peerDeclined keySets                   // The targets that each peer declined at the last update.
	failingPeers map[string]bool           // The peers whose last request failed.
}

// runDecliner keeps s.declined up to date until s.ctx is done.
func (s *Scraper) runDecliner() {
	d := decliner{scraper: s, failing: map[uint64]*failingTarget{}, failingPeers: map[string]bool{}}
	missingPools := map[string]*missingPool{}
	for cluster.Sleep(s.ctx, declineInterval); s.ctx.Err() == nil; cluster.Sleep(s.ctx, tick.Until(declineInterval)) {
		if !s.managerBusy.TryLock() {
			continue // The targets are about to change.
		}
		active := s.manager.TargetsActive()
		s.managerBusy.Unlock()
		inv := s.inventory.Load()
		failedPools := s.checkPools(missingPools, inv, active, time.Now())
		due := d.dueTargets(d.failedScrapes(inv, active), time.Now())
		d.probeLocally(due)
		d.probeFromPeers(s.ctx, due)
		d.probeLocally(due) // Starts this node's turn without waiting for the next tick.
		s.prober.prune()
		d.followPeers(time.Now())
		next := &declinedTargets{failedPools: failedPools}
		if len(failedPools) > 0 {
			next.cause = describeFailure(failedPools[0], missingPools[failedPools[0]].err)
		}
		d.publish(inv, next)
	}
}

// peers returns the nodes that can probe a target and could take it over.
func (d *decliner) peers() (ids []string) {
	for _, m := range d.scraper.cluster.Members() {
		state := stateAttribute.Get(m)
		if m.ID != d.scraper.cluster.ID() && scrapingAttribute.Get(m).Reported() &&
			state.State == attribute.Present && !state.Value.CannotCommit {
			ids = append(ids, m.ID)
		}
	}
	return ids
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
			if _, ok := inv.movable()[key]; ok {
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
		if status != probePending {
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
	for _, peer := range d.peers() {
		statuses, err := requestProbes(ctx, d.scraper.cluster, peer, requests)
		if err != nil && ctx.Err() == nil {
			d.scraper.comparer.failures.Inc()
			if !d.failingPeers[peer] {
				d.scraper.logger.Warn("Cannot ask another node to probe failing targets, will retry", "other_node", peer, "err", err)
			}
		}
		d.failingPeers[peer] = err != nil
		for i, status := range statuses {
			results[i] = append(results[i], status)
		}
	}
	for i, r := range requests {
		reached := slices.Contains(results[i], probeSucceeded)
		if reached || !slices.Contains(results[i], probePending) {
			targets[r.Key].recordPeerProbes(reached, time.Now())
		}
	}
}

func requestProbes(ctx context.Context, c Cluster, peer string, requests []probeRequest) ([]probeStatus, error) {
	body, err := json.Marshal(requests)
	if err != nil {
		return nil, err
	}
	if body, err = askPeer(ctx, c, peer, probePath, body); err != nil {
		return nil, err
	}
	var statuses []probeStatus
	if err := json.Unmarshal(body, &statuses); err != nil {
		return nil, err
	}
	if len(statuses) != len(requests) {
		return nil, fmt.Errorf("got %d statuses for %d targets", len(statuses), len(requests))
	}
	return statuses, nil
}

// followPeers declines the targets that a peer has just declined and that this node has just failed
// to probe. The peer's decision shows that a third node reaches them, so they should go there
// directly.
func (d *decliner) followPeers(now time.Time) {
	declined := d.scraper.comparer.latest().declined
	for peer, keys := range declined {
		for key := range keys {
			if d.peerDeclined[peer][key] {
				continue
			}
			if err := d.scraper.prober.errorSince(key, now.Add(-sharedFaultWindow)); err != nil {
				d.failing[key] = cmp.Or(d.failing[key], &failingTarget{err: err})
				d.failing[key].decline(now)
			}
		}
	}
	d.peerDeclined = declined
}

// publish adds the keys to next, and updates s.declined if it has changed.
func (d *decliner) publish(inv *inventory, next *declinedTargets) {
	next.set = map[uint64]bool{}
	var example uint64 // The largest key, so that the cause is stable.
	for key, t := range d.failing {
		if t.declined && inv.movable()[key].job != nil {
			next.set[key] = true
			example = max(example, key)
		}
	}
	if next.cause == "" && len(next.set) > 0 {
		next.cause = describeFailure(inv.movable()[example].job.JobName, d.failing[example].err)
	}
	if len(next.failedPools) > 0 {
		for t := range inv.all {
			if slices.Contains(next.failedPools, t.job.JobName) {
				next.set[t.key] = true
			}
		}
	}
	next.unable = len(next.set)
	withheld := d.scraper.withheld.Load()
	for _, job := range withheld.jobs {
		next.set[jobKey(job)] = true
	}
	maps.Copy(next.set, withheld.targets)
	before := d.scraper.declined.Load()
	if maps.Equal(next.set, before.set) && slices.Equal(next.failedPools, before.failedPools) &&
		next.cause == before.cause && next.unable == before.unable {
		return
	}
	if len(next.set) > 0 {
		next.targetList = *newTargetList(slices.Sorted(maps.Keys(next.set)))
	}
	d.scraper.declined.Store(next)
	d.scraper.wakeUp()
}
