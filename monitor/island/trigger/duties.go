// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package trigger

import (
	"slices"
	"time"
)

// The node's report, its ruler and its scraper call the functions in this file between two steps,
// with a new observation, because a delay could cost a scrape or send a false alert.

// MinOutage returns the shortest time without progress that counts as an outage, for the given
// value of Node.After.
func MinOutage(after time.Duration) time.Duration {
	const limit = 10 * time.Second
	if after == 0 {
		return limit
	}
	return min(limit, after)
}

// Covers reports whether the node scrapes and alerts, as an island or as part of a cluster that
// commits. Its peers then need not become islands.
func (n Node) Covers() bool {
	if n.Island.Active() {
		return !n.CannotScrape
	}
	// Readiness alone is not enough, because it may tolerate any staleness.
	seesProgress := !n.DiskShortage && n.Now.Sub(n.LastContact) < MinOutage(n.After)
	return n.Ready && seesProgress
}

// OnlyLacksSpace reports whether the cluster of an island works, except that it rejects samples.
// The end of the shortage does not change the result, because island mode is then about to end.
func (n Node) OnlyLacksSpace() bool { return n.Ready && (n.DiskShortage || n.Island.LowDisks) }

// ScrapesAlone reports whether the node is an island that must scrape all targets itself. While
// only the disks are low, the islands share the targets, and copy each other's scrapes.
func (e Episode) ScrapesAlone() bool {
	shares := e.LowDisks && !e.LacksCopies
	return e.Active() && !shares
}

// Ruling says on which condition a node evaluates rules and sends alerts.
type Ruling int

const (
	// RulesAsLeader needs a quorum that confirms the node as its leader, and a Period that has not
	// ended and has no islands.
	RulesAsLeader Ruling = iota
	// RulesAsIsland has no condition.
	RulesAsIsland
	// RulesLackSamples forbids rules. Old samples would resolve real alerts, and keep a dead man's
	// switch firing.
	RulesLackSamples
)

// Ruling returns the condition on which the node evaluates rules.
func (n Node) Ruling() Ruling {
	switch {
	case n.Island.Active():
		return RulesAsIsland
	case n.DiskShortage:
		return RulesLackSamples
	}
	return RulesAsLeader
}

// Period is a period in which the cluster commits. It ends when any node may have become an island.
// The leader then stops its rules, and restores their state from the islands in the next period.
type Period struct {
	LastContact time.Time // The last progress of the cluster within the period.
	Ended       bool
}

// next extends or ends the period, or starts the next one.
func (p Period) next(s State, after time.Duration) Period {
	// The state does not count a pause of this process, but the peers do.
	wasPaused := !p.Ended && p.MayHaveIslands(s.contact, after)
	if s.stalled || wasPaused {
		return Period{LastContact: p.LastContact, Ended: true}
	}
	return Period{LastContact: s.contact}
}

// MayHaveIslands reports whether other nodes may be islands if the cluster makes no progress until
// t.
func (p Period) MayHaveIslands(t time.Time, after time.Duration) bool {
	return after > 0 && t.Sub(p.LastContact) >= after
}

// LeavesTargets reports whether a node that is no island leaves all targets to a member that is
// one.
func (p Period) LeavesTargets(members []Member) bool {
	return p.Ended && slices.ContainsFunc(members, Member.isIsland)
}

// LastContact returns the time of the last contact with a quorum, or else of the node's start.
func (s State) LastContact() time.Time { return s.contact }

// HasCurrentSamples reports whether the cluster has committed scrapes until a moment ago.
func (s State) HasCurrentSamples() bool { return s.committed && s.waited < MinAfter }

// RulesCanContinue reports whether a new island has the samples to continue the rules at once.
// inherited is set if it has copied the alerts of another island. Samples that are older than those
// alerts would resolve them.
func (s State) RulesCanContinue(inherited, hasRecentSamples bool) bool {
	othersScraped := s.covered || inherited && !s.committed
	return s.HasCurrentSamples() || hasRecentSamples && !othersScraped
}
