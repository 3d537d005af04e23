// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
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
	// CannotCommit is true while the node is not ready, or its commits fail or stall. See
	// commitTracker.
	CannotCommit bool `json:"cannot_commit,omitempty"`
	// JobsHash is the hash of the list at jobsPath. It is empty before the first configuration.
	JobsHash string `json:"jobs_hash,omitempty"`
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
	disputed    int             // The number of targets that were declined after second opinions.
	failedPools []string        // The jobs whose scrape pools failed to start, sorted.
	cause       string          // The job and the error of one failed pool, or else of one disputed target.

	unable int // The number of targets in set that this node fails to scrape.
}

// state returns the value of stateAttribute.
func (s *Scraper) state() scrapeState {
	return scrapeState{
		DeclinedHash: s.declined.Load().hash, CannotCommit: s.commits.unreliable(time.Now()), JobsHash: s.jobs.Load().hash,
	}
}

// serveDeclined serves declinedPath.
func (s *Scraper) serveDeclined(w http.ResponseWriter, _ *http.Request) {
	_ = binary.Write(w, binary.LittleEndian, s.declined.Load().keys) // The peer retries on failure.
}

// decliner finds the targets that this node cannot scrape. Not safe for concurrent use.
type decliner struct {
	scraper      *Scraper
	opinions     secondOpinions
	keys         map[*scrape.Target]uint64 // Caches the keys of the failing targets.
	peerDeclined keySets                   // The targets that each peer declined at the last update.
	failingPeers map[string]bool           // The peers whose last request failed.

	endpointsFailing bool // Whether the last call of updatePeerEndpoints failed.
}

// runDecliner keeps s.declined up to date until s.ctx is done.
func (s *Scraper) runDecliner() {
	d := decliner{
		scraper: s, failingPeers: map[string]bool{},
		opinions: secondOpinions{probe: s.prober.check, disputes: map[uint64]*dispute{}},
	}
	missingPools := map[string]*missingPool{}
	for cluster.Sleep(s.ctx, declineInterval); s.ctx.Err() == nil; cluster.Sleep(s.ctx, tick.Until(declineInterval)) {
		if !s.managerBusy.TryLock() {
			continue // The targets are about to change.
		}
		active := s.manager.TargetsActive()
		s.managerBusy.Unlock()
		inv, peers := s.inventory.Load(), d.peers()
		failedPools := s.checkPools(missingPools, inv, active, time.Now())
		d.opinions.advance(d.failedScrapes(inv, active), peers, time.Now())
		d.askPeers(s.ctx, peers)
		d.followPeers(time.Now())
		next := &declinedTargets{failedPools: failedPools}
		if len(failedPools) > 0 {
			next.cause = describeFailure(failedPools[0], missingPools[failedPools[0]].err)
		} else {
			next.cause = d.disputeCause(inv)
		}
		d.publish(inv, next)
		d.fetchEndpoints(s.ctx)
	}
}

func (d *decliner) fetchEndpoints(ctx context.Context) {
	err := d.scraper.updatePeerEndpoints(ctx)
	if err != nil && ctx.Err() == nil {
		if d.scraper.comparer.failures.Inc(); !d.endpointsFailing {
			d.scraper.logger.Warn("Cannot fetch the targets of the jobs that this node lacks, will retry", "err", err)
		}
	}
	d.endpointsFailing = err != nil
}

// peers returns the nodes that can give a second opinion and could take over a target.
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
func (d *decliner) failedScrapes(inv *inventory, active map[string][]*scrape.Target) map[uint64]failedScrape {
	out, keys := map[uint64]failedScrape{}, map[*scrape.Target]uint64{}
	for job, targets := range active {
		for _, t := range targets {
			if !mayDependOnNode(t.LastError()) {
				continue
			}
			key, cached := d.keys[t]
			if !cached {
				key = targetKey(job, t.URL().String())
			}
			keys[t] = key
			if _, ok := inv.movable()[key]; ok {
				out[key] = failedScrape{start: t.LastScrape(), duration: t.LastScrapeDuration(), err: t.LastError()}
			}
		}
	}
	d.keys = keys
	return out
}

// askPeers sends the outstanding probe requests and records the verdicts.
func (d *decliner) askPeers(ctx context.Context, peers []string) {
	var wg sync.WaitGroup
	requests, verdicts, errs := make([][]probeRequest, len(peers)), make([][]verdict, len(peers)), make([]error, len(peers))
	for i, peer := range peers {
		if requests[i] = d.opinions.requests(peer, time.Now()); len(requests[i]) > 0 {
			wg.Go(func() { verdicts[i], errs[i] = requestProbes(ctx, d.scraper.cluster, peer, requests[i]) })
		}
	}
	wg.Wait()
	for i, peer := range peers {
		if errs[i] != nil && ctx.Err() == nil {
			d.scraper.comparer.failures.Inc()
			if !d.failingPeers[peer] {
				d.scraper.logger.Warn("Cannot ask another node to probe failing targets, will retry", "other_node", peer, "err", errs[i])
			}
		}
		if len(requests[i]) > 0 {
			d.failingPeers[peer] = errs[i] != nil
		}
		for j, v := range verdicts[i] {
			d.opinions.record(peer, requests[i][j].Key, v, time.Now())
		}
	}
}

func requestProbes(ctx context.Context, c Cluster, peer string, requests []probeRequest) ([]verdict, error) {
	body, err := json.Marshal(requests)
	if err != nil {
		return nil, err
	}
	if body, err = askPeer(ctx, c, peer, probePath, body); err != nil {
		return nil, err
	}
	var verdicts []verdict
	if err := json.Unmarshal(body, &verdicts); err != nil {
		return nil, err
	}
	if len(verdicts) != len(requests) {
		return nil, fmt.Errorf("got %d verdicts for %d targets", len(verdicts), len(requests))
	}
	return verdicts, nil
}

// followPeers declines the targets that a peer has just declined and that this node has just failed
// to probe. The peer's decision shows that a third node reaches them, so they should go there
// directly.
func (d *decliner) followPeers(now time.Time) {
	declined := d.scraper.comparer.latest().declined
	for peer, keys := range declined {
		for key := range keys {
			if !d.peerDeclined[peer][key] && d.scraper.prober.failedSince(key, now.Add(-sharedFaultWindow)) {
				d.opinions.decline(key, now)
			}
		}
	}
	d.peerDeclined = declined
}

// disputeCause describes the failure of one declined target, preferably one with a known error. It
// returns "" if there is none.
func (d *decliner) disputeCause(inv *inventory) (cause string) {
	for _, key := range slices.Sorted(maps.Keys(d.opinions.declined())) {
		if t, ok := inv.movable()[key]; ok {
			err := d.opinions.disputes[key].err
			if cause = describeFailure(t.job.JobName, err); err != nil {
				break
			}
		}
	}
	return cause
}

// publish adds the keys to next, and updates s.declined if it has changed.
func (d *decliner) publish(inv *inventory, next *declinedTargets) {
	next.set = d.opinions.declined()
	next.disputed = len(next.set)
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
	if maps.Equal(next.set, before.set) && next.disputed == before.disputed && slices.Equal(next.failedPools, before.failedPools) &&
		next.cause == before.cause && next.unable == before.unable {
		return
	}
	if len(next.set) > 0 {
		next.targetList = *newTargetList(slices.Sorted(maps.Keys(next.set)))
	}
	d.scraper.declined.Store(next)
	d.scraper.wakeUp()
}
