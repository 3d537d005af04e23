// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
)

const (
	// presencePath is the peer endpoint that takes a presenceQuery and returns a presenceReport.
	presencePath = "/scrape/presence"

	// A node remembers up to maxLosses targets of each job for lossMemory after it has lost them.
	// Without that memory, only all voters together can end a target.
	lossMemory = 30 * time.Minute
	maxLosses  = 1 << 14
)

// presenceQuery lists results of targetHash, by job.
type presenceQuery map[string][]uint64

// presenceReport is a node's response to a presenceQuery. It omits the jobs that the node lacks.
type presenceReport map[string]jobPresence

// jobPresence describes the requested targets of a job on one node.
type jobPresence struct {
	// Outvoted is whether the node has other settings for the job than the agreed ones.
	Outvoted bool `json:"outvoted,omitempty"`
	// Discovered is whether service discovery has probably finished.
	Discovered bool            `json:"discovered,omitempty"`
	Has        map[uint64]bool `json:"has,omitempty"`
	// Lost holds how long ago the node has lost each target.
	Lost map[uint64]time.Duration `json:"lost,omitempty"`
}

// presence tracks which targets this node has, and which it has recently lost. A node has a target
// if it would scrape it as its owner. Safe for concurrent use.
type presence struct {
	mu   sync.Mutex
	jobs map[string]*jobTargets // Nil before the first discovery update.
}

type jobTargets struct {
	outvoted     bool
	discoveredAt time.Time // When discovery counts as finished. Zero while results are missing.
	// has is false for a machine-local target that this node only reports as down, because its machine
	// is. Losing such a target says nothing about that machine.
	has  map[uint64]bool
	lost map[uint64]time.Time
}

// update records the targets of c under a. outvoted lists the jobs without the agreed settings.
func (p *presence) update(c *catalog, a *assignment, outvoted []string) {
	now, jobs := time.Now(), map[string]*jobTargets{}
	for name := range c.configs {
		jobs[name] = &jobTargets{outvoted: slices.Contains(outvoted, name), has: map[uint64]bool{}, lost: map[uint64]time.Time{}}
	}
	for at := range c.identities {
		has := jobs[at.job].has
		c.assign(a, at, func(w assignedTarget) {
			if w.hash != 0 && (w.owned || w.reachable) {
				has[w.hash] = w.reachable
			}
		})
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, job := range jobs {
		if before := p.jobs[name]; before != nil {
			job.inherit(before, now)
		}
		if delay, ok := discoveryDelay(c.configs[name], len(c.sets[name])); !ok {
			job.discoveredAt = time.Time{}
		} else if job.discoveredAt.IsZero() {
			job.discoveredAt = now.Add(delay)
		}
	}
	p.jobs = jobs
}

func (j *jobTargets) inherit(before *jobTargets, now time.Time) {
	j.discoveredAt, j.lost = before.discoveredAt, before.lost
	maps.DeleteFunc(j.lost, func(hash uint64, at time.Time) bool { return j.has[hash] || now.Sub(at) > lossMemory })
	for hash, reachable := range before.has {
		if _, still := j.has[hash]; reachable && !still && len(j.lost) < maxLosses {
			j.lost[hash] = now
		}
	}
}

// discoveryDelay returns how long discovery may still add targets to a job that has the given number
// of groups. Discovery does not report when it has finished, and one that fails looks like one that
// finds nothing, so ok is false while there are too few groups for each mechanism to have one.
func discoveryDelay(job *config.ScrapeConfig, groups int) (delay time.Duration, ok bool) {
	for _, sd := range job.ServiceDiscoveryConfigs {
		static, isStatic := sd.(discovery.StaticConfig)
		if !isStatic {
			groups, delay = groups-1, discoveryGrace
		}
		for _, g := range static {
			groups -= min(len(g.Targets), 1) // Discovery omits empty groups.
		}
	}
	return delay, groups >= 0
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
		job := p.jobs[name]
		if job == nil {
			continue
		}
		r := jobPresence{
			Outvoted: job.outvoted, Discovered: !job.discoveredAt.IsZero() && !now.Before(job.discoveredAt),
			Has: map[uint64]bool{}, Lost: map[uint64]time.Duration{},
		}
		for _, hash := range targets {
			if _, has := job.has[hash]; has {
				r.Has[hash] = true
			} else if at, lost := job.lost[hash]; lost {
				r.Lost[hash] = now.Sub(at)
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
