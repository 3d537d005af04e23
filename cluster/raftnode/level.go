// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"cmp"
	"fmt"
	"time"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// HoldRecord is the replicated state of a held upgrade.
var HoldRecord = kv.BindJSON[Hold](kv.UpgradeHold)

// HeldUpgrade describes an upgrade that can still be undone, because the cluster has kept its log
// format level.
type HeldUpgrade struct {
	// Level is the level that all members support.
	Level uint32 `json:"level"`
	// Until is when the leader raises the level without a confirmation. It moves while a member is down.
	Until time.Time `json:"until"`
	// Release is the only release to which the cluster can go back. It need not be the one from which
	// the cluster was upgraded.
	Release string `json:"release"`
}

// Levels lets members of this release and the previous one work together.
//
// Each node reports the highest log format level that it supports (entry.Level). The leader raises
// Settings.MinVersion to the lowest of those when package settings allows it. MinVersion is never
// lowered, because the log may already hold entries of that level.
type Levels struct {
	raft  *Raft
	peers *peers.Table
	clock *peers.Clock
	fsm   *fsm.FSM
}

// NewLevels returns the levels of the members in table.
func NewLevels(r *Raft, table *peers.Table, clock *peers.Clock, f *fsm.FSM) *Levels {
	return &Levels{raft: r, peers: table, clock: clock, fsm: f}
}

// Live returns the last report of a member, and false if it is down or has not reported yet.
func (l *Levels) Live(id string) (peers.Report, bool) {
	r, _, alive := l.peers.Live(id)
	return r, alive && r.Level != 0
}

// Members summarizes the reports of the members of the Raft configuration.
func (l *Levels) Members() HoldMembers {
	all := HoldMembers{Complete: true}
	for _, id := range l.raft.MemberIDs() {
		r, ok := l.Live(id)
		if !ok {
			all.Complete = false
			continue
		}
		window, _ := protocol.UpgradeUndoWindowAttr.Get(r).LastKnown()
		all.Level = min(cmp.Or(all.Level, r.Level), r.Level)
		all.Window = max(all.Window, window)
	}
	return all
}

// Held returns nil unless all members support a higher level than the cluster uses.
func (l *Levels) Held() *HeldUpgrade {
	level, members := l.fsm.Settings().MinVersion, l.Members()
	if !HoldApplies(level, members) {
		return nil
	}
	_, now, _ := l.clock.Now()
	record, _, _ := HoldRecord.Get(l.fsm)
	if record.Level <= level {
		if !members.Complete {
			return nil // The absent member may not be upgraded.
		}
		record = Hold{Level: members.Level, Window: members.Window} // The leader is about to write it.
	}
	return &HeldUpgrade{Level: record.Level, Until: record.End(now).UTC().Truncate(time.Second), Release: entry.PreviousRelease}
}

// Obstacles describes the members that are not known to support a level.
func (l *Levels) Obstacles(level uint32, report func(id string) (peers.Report, bool)) (reasons []string) {
	for _, id := range l.raft.MemberIDs() {
		r, ok := report(id)
		switch {
		case !ok:
			reasons = append(reasons, fmt.Sprintf("node %s is unreachable", id))
		case r.Level < level:
			reasons = append(reasons, fmt.Sprintf("node %s (version %s) supports level %d and must be upgraded", id, r.Version, r.Level))
		}
	}
	return reasons
}
