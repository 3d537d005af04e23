// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"
)

// presencePath is the peer endpoint that takes a presenceQuery and returns a presenceReport.
const presencePath = "/scrape/presence"

// presenceQuery lists results of targetHash, by job.
type presenceQuery map[string][]uint64

// presenceReport is a node's response to a presenceQuery. It omits the jobs that the node lacks.
type presenceReport map[string]jobPresence

// jobPresence describes the requested targets of a job on one node.
type jobPresence struct {
	// Outvoted is whether the node has other settings for the job than the agreed ones.
	Outvoted bool `json:"outvoted,omitempty"`
	// Discovered is whether every discovery mechanism of the job has delivered a complete result.
	Discovered bool            `json:"discovered,omitempty"`
	Has        map[uint64]bool `json:"has,omitempty"`
	// Uptime is how long the node has been discovering the job's targets. Version 0.4.0 omits it.
	Uptime time.Duration `json:"uptime,omitempty"`
	// SinceRemoval is how long ago any target of the job last disappeared, or 0 if none has.
	SinceRemoval time.Duration `json:"since_removal,omitempty"`
}

// presence holds the targets that this node has, which are those that it would scrape as their
// owner. Safe for concurrent use.
type presence struct {
	started time.Time

	mu   sync.Mutex
	jobs map[string]jobTargets // Nil before the first discovery update.
}

type jobTargets struct {
	outvoted    bool
	completeAt  []time.Time // Of each mechanism.
	has         map[uint64]bool
	lastRemoval time.Time
}

// update records the targets of c under a. outvoted holds the jobs without the agreed settings.
func (p *presence) update(c *catalog, a *assignment, outvoted map[string]bool) {
	// The targets on this machine exist even while this node does not scrape, as after its start.
	scraping := *a
	scraping.localOnly = append(slices.Clone(a.localOnly), a.self)
	has := keySets{}
	for at := range c.identities {
		c.assign(&scraping, at, func(w assignedTarget) {
			if w.hash != 0 && (w.owned || w.reachable) {
				has.add(at.job, w.hash)
			}
		})
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	jobs := map[string]jobTargets{}
	for name := range c.configs {
		lastRemoval := p.jobs[name].lastRemoval
		for hash := range p.jobs[name].has {
			if !has[name][hash] {
				lastRemoval = time.Now()
			}
		}
		jobs[name] = jobTargets{outvoted[name], c.completeAt[name], has[name], lastRemoval}
	}
	p.jobs = jobs
}

func (p *presence) has(job string, hash uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.jobs[job].has[hash]
}

// report returns nil if this node does not know its targets yet.
func (p *presence) report(q presenceQuery) presenceReport {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.jobs == nil {
		return nil
	}
	now, out := time.Now(), presenceReport{}
	for name, targets := range q {
		job, ok := p.jobs[name]
		if !ok {
			continue
		}
		incomplete := slices.ContainsFunc(job.completeAt, func(at time.Time) bool { return at.IsZero() || at.After(now) })
		r := jobPresence{Outvoted: job.outvoted, Discovered: !incomplete, Has: map[uint64]bool{}, Uptime: now.Sub(p.started)}
		for _, at := range job.completeAt {
			if at.After(now) { // After a reload, a new mechanism may not have delivered all targets yet.
				r.Uptime = min(r.Uptime, discoveryGrace-at.Sub(now))
			}
		}
		if !job.lastRemoval.IsZero() {
			r.SinceRemoval = now.Sub(job.lastRemoval)
		}
		for _, hash := range targets {
			if job.has[hash] {
				r.Has[hash] = true
			}
		}
		out[name] = r
	}
	return out
}

// ServeHTTP serves presencePath.
func (p *presence) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var q presenceQuery
	if err := json.NewDecoder(io.LimitReader(r.Body, maxResponseBytes)).Decode(&q); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	_ = json.NewEncoder(w).Encode(p.report(q)) // The leader retries on failure.
}
