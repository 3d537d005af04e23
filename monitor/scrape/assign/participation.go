// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package assign

import (
	"slices"
	"time"
)

// Readiness says whether a node is ready to serve, or else why not.
type Readiness int

// The values of Readiness.
const (
	Ready    Readiness = iota
	Lagging            // The node follows a working leader, but is behind.
	Unready            // It is starting, or has lost its leader or its quorum.
	DiskFull           // Its disk is low, while a quorum has space.
	ClockOff           // Its clock is wrong.
	Draining           // Its shutdown has begun.
	Stopped            // It has stopped or was removed, or its state machine has failed.
)

// MustStop reports whether the node must give up its share of the targets.
func (r Readiness) MustStop() bool { return r == Stopped || r.keepsOnlyLocalTargets() }

func (r Readiness) keepsOnlyLocalTargets() bool {
	return r == DiskFull || r == ClockOff || r == Draining
}

// readinessToScrape returns the readiness from which the participation follows.
func (v View) readinessToScrape() Readiness {
	lacksQuorumOrDisk := v.Readiness == Lagging || v.Readiness == Unready || v.Readiness == DiskFull
	switch {
	case v.Stopping:
		return Stopped
	case v.IsIsland && lacksQuorumOrDisk: // An island needs neither.
		return Ready
	case v.Covered && v.Readiness == Lagging && !v.anyPeerScrapesAlone():
		// The islands only lack disk space, so they still share the targets with the members. This
		// node cannot store its share, and must withdraw so that the leader removes it.
		return DiskFull
	}
	return v.Readiness
}

// anyPeerScrapesAlone reports whether a peer may be an island that scrapes all targets. Such an
// island reports no state.
func (v View) anyPeerScrapesAlone() bool {
	return slices.ContainsFunc(v.Live, func(r Report) bool { return r.ID != v.Self && !r.HasState })
}

// Participation is a node's judgment of its own ability to scrape.
type Participation struct {
	Offers    bool // Whether it offers to take a share of the targets.
	LocalOnly bool // Whether it has withdrawn, but still scrapes the local targets of its machine.
	CutOff    bool // Whether it has stopped following a working leader.
	WasReady  bool // Whether it has been ready since it started.
}

// next returns the participation that follows p. A node must be ready to become a member, but then
// keeps scraping through lag, elections and stalls until the leader removes it.
func (p Participation) next(r Readiness, isMember bool) Participation {
	switch {
	case r == Ready:
		return Participation{Offers: true, WasReady: true}
	case r.MustStop():
		return Participation{LocalOnly: r.keepsOnlyLocalTargets(), WasReady: p.WasReady}
	}
	offers := p.Offers && isMember
	onlyLags := offers && r == Lagging
	return Participation{Offers: offers, CutOff: p.WasReady && !onlyLags, WasReady: p.WasReady}
}

// overloadPatience is how long an overloaded node keeps its targets without a successful commit.
const overloadPatience = 30 * time.Second

// Commits describes how the commits of a node's scrapes fare.
type Commits struct {
	Overloaded     bool          // Whether the node is short of CPU time.
	Stuck          bool          // Whether they keep failing, or take much longer than usual.
	WithoutSuccess time.Duration // For how long the node has tried to commit in vain.
}

// CannotCommit returns the node's Report.CannotCommit.
func (p Participation) CannotCommit(c Commits) bool {
	if !c.Overloaded {
		return p.CutOff || p.Offers && c.Stuck
	}
	// The other nodes have the same load, and would have to parse these targets without a cache.
	if p.Offers {
		return c.WithoutSuccess >= overloadPatience
	}
	return p.CutOff
}
