// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"maps"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
)

const (
	// maxProgressAge is how long the cluster may make no progress before it counts as stalled. It is
	// less than commitStallDelay, so that a shared stall is known before any node reports it.
	maxProgressAge = 3 * time.Second
	// recoveryTime is how long the nodes get to recover from a stall or an election.
	recoveryTime = 5 * time.Second
	// rejoinBackoff is how long a node must be fit before it returns for the second time within
	// removalMemory.
	rejoinBackoff = 30 * time.Second
	removalMemory = 2 * time.Minute
)

// memberPolicy decides which nodes share the targets. The zero value is ready to use.
type memberPolicy struct {
	decidedAt time.Time // The time of the previous decision.
	stalled   bool      // As of the previous decision.
	lastStall time.Time
	removed   map[string]removal
}

// removal describes a node that has recently been removed.
type removal struct {
	lastUnfit time.Time
	backoff   time.Duration
}

// observation holds the inputs of a memberPolicy.
type observation struct {
	now      time.Time
	live     []cluster.Member
	progress time.Time // When the cluster was last known to commit.
	slow     bool      // Whether the observer's own commits are waiting.
	isLeader bool
	// lastIsolated is when the observer last heard from no majority, or else when it started.
	lastIsolated time.Time
}

// isFit reports whether m scrapes and commits. The leader cannot replicate to a node whose reports
// it only gets through a third one.
func (o observation) isFit(m cluster.Member) bool {
	state, _ := protocol.ScrapeStateAttr.Get(m).LastKnown()
	isOnlyLate := state.Overloaded && m.Relay == ""
	linkDown := o.isLeader && m.Stale && !isOnlyLate
	return protocol.ScrapingAttr.Get(m).Reported() && !state.CannotCommit && !linkDown && !o.isOnlyOneIsolated(m)
}

// isOnlyOneIsolated reports whether m hears from no majority although the observer has had no such
// trouble, as when m cannot open connections.
func (o observation) isOnlyOneIsolated(m cluster.Member) bool {
	state, _ := protocol.ScrapeStateAttr.Get(m).LastKnown()
	return state.Isolated && o.now.Sub(o.lastIsolated) >= recoveryTime
}

// hasWithdrawn reports whether m does not scrape for a reason of its own, such as its startup, a
// shutdown or a full disk. A node in island mode reports no state.
func hasWithdrawn(m cluster.Member) bool {
	state, known := protocol.ScrapeStateAttr.Get(m).LastKnown()
	return known && !state.CannotCommit && !protocol.ScrapingAttr.Get(m).Reported()
}

// next returns the sorted members that follow current. Nodes that are down, isolated or have
// withdrawn are removed at once. Other unfit nodes are removed only while the rest of the cluster
// works well, because they may share its trouble, and moving targets adds load.
func (p *memberPolicy) next(current []string, o observation) []string {
	stalled := o.now.Sub(o.progress) >= maxProgressAge
	unobserved := o.now.Sub(p.decidedAt) >= maxProgressAge // A new term, or a pause of this process.
	if o.slow || stalled || p.stalled || unobserved {
		p.lastStall = o.now
	}
	p.decidedAt, p.stalled = o.now, stalled
	if stalled {
		return current // A change would commit after the stall, when its reasons no longer hold.
	}
	keepUnfit := o.now.Sub(p.lastStall) < recoveryTime || !slices.ContainsFunc(o.live, o.isFit)
	var next []string
	for _, m := range o.live {
		r, wasRemoved := p.removed[m.ID]
		fit, isMember := o.isFit(m), slices.Contains(current, m.ID)
		hasOwnFault := hasWithdrawn(m) || o.isOnlyOneIsolated(m)
		stays := isMember && (fit || keepUnfit && !hasOwnFault)
		joins := fit && o.now.Sub(r.lastUnfit) >= r.backoff
		if stays || joins {
			next = append(next, m.ID)
		} else if wasRemoved && !fit {
			p.removed[m.ID] = removal{o.now, r.backoff}
		}
	}
	p.recordRemovals(current, next, o)
	return next
}

func (p *memberPolicy) recordRemovals(current, next []string, o observation) {
	if p.removed == nil {
		p.removed = map[string]removal{}
	}
	maps.DeleteFunc(p.removed, func(_ string, r removal) bool { return o.now.Sub(r.lastUnfit) >= removalMemory })
	for _, id := range current {
		if slices.Contains(next, id) {
			continue
		}
		r, again := p.removed[id]
		if again {
			r.backoff = rejoinBackoff
		} else if slices.ContainsFunc(o.live, func(m cluster.Member) bool { return m.ID == id && !hasWithdrawn(m) }) {
			r.backoff = recoveryTime // A node that struggles to catch up is fit for moments at a time.
		}
		p.removed[id] = removal{o.now, r.backoff}
	}
}
