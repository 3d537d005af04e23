// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

// This file measures the undo window of an upgrade, during which the cluster keeps its log
// format level so that the previous release can still run.
//
// The leader adds up the time for which all members have supported a higher level, and replicates
// the sum. Unlike a deadline, a sum does not depend on any wall clock, and does not advance while the
// cluster is stopped. It starts again if a node goes back to the previous release, but not if a node is
// replaced.
//
// A new cluster starts at the highest level, also if a backup is restored into it. A forced recovery
// keeps the level, unless it salvages data that has lost the cluster's settings.

import (
	"time"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// step is the interval at which the leader updates the record.
const step = time.Minute

// Hold is the replicated state of an undo window. The zero value means that none is running.
type Hold struct {
	Level   uint32        `json:"level"` // The level that all members support.
	Window  time.Duration `json:"window_ns"`
	Elapsed time.Duration `json:"elapsed_ns"`
	// Term is the term of the last update. Every leader updates the record when it is elected, unless
	// it runs the previous release. So a skipped term reveals a downgrade that no upgraded leader has seen.
	Term uint64 `json:"term"`
	// Time is the time of the last update, in Unix milliseconds.
	Time int64 `json:"time"`
}

// HoldMembers summarizes the reports of the members.
type HoldMembers struct {
	Level    uint32        // The lowest level that a responding member supports.
	Window   time.Duration // The longest undo window, so that one node's flag cannot shorten it.
	Complete bool          // Whether all members have responded.
}

// HoldFacts are the inputs of NextHold.
type HoldFacts struct {
	Level   uint32 // The cluster's level.
	Members HoldMembers
	// Term is the leader's term, and PreviousTerm is the last term before it that had a leader.
	Term, PreviousTerm uint64
	// SinceUpdate is the monotonic time since this leader last updated the record.
	SinceUpdate time.Duration
	Now         time.Time
}

// HoldApplies reports whether a cluster at the given level keeps it although its members support
// more. Only the way back to the previous release is protected, and a new cluster has no level.
func HoldApplies(level uint32, m HoldMembers) bool {
	return level >= entry.LevelPreviousRelease && m.Level > level
}

// NextHold returns the record that should replace r.
func NextHold(r Hold, f HoldFacts) Hold {
	if !HoldApplies(f.Level, f.Members) {
		return Hold{}
	}
	ledByPreviousRelease := r.Term != f.Term && r.Term != f.PreviousTerm
	levelChanged := f.Members.Level < r.Level || f.Members.Complete && f.Members.Level > r.Level
	startsAnew := r.Level <= f.Level || ledByPreviousRelease || levelChanged
	next := r
	next.Term, next.Time = f.Term, f.Now.UnixMilli()
	if f.Members.Complete {
		next.Window = f.Members.Window
	}
	switch {
	case startsAnew && !f.Members.Complete:
		return Hold{}
	case startsAnew:
		next.Level, next.Elapsed = f.Members.Level, 0
		return next
	case r.Term != f.Term:
		// Only the wall clock knows how long the last leader has led since its update.
		next.Elapsed += min(max(f.Now.Sub(time.UnixMilli(r.Time)), 0), step)
		return next
	case !f.Members.Complete:
		return r
	}
	next.Elapsed += min(f.SinceUpdate, 2*step)
	endsNow := next.Ended() && !r.Ended()
	if f.SinceUpdate >= step || endsNow || next.Window != r.Window {
		return next
	}
	return r
}

// Ended reports whether the undo window has passed.
func (r Hold) Ended() bool { return r.Level != 0 && r.Elapsed >= r.Window }

// End returns the time at which the window ends, if all members are up from now on.
func (r Hold) End(now time.Time) time.Time {
	from := time.UnixMilli(r.Time)
	if isPaused := now.Sub(from).Abs() > 2*step; isPaused {
		from = now
	}
	return from.Add(max(r.Window-r.Elapsed, 0))
}
