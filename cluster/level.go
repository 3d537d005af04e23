// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster/internal/levelhold"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/coordination/attribute"
	"github.com/deucaliondb/deucalion/internal/coordination/kv"
)

var (
	// undoWindowAttr is a node's cluster.Config.UpgradeUndoWindow.
	undoWindowAttr = attribute.NewKey[time.Duration]("upgrade_undo_window_ns")
	// holdRecord is the replicated state of a held upgrade.
	holdRecord = kv.BindJSON[levelhold.Record](kv.UpgradeHold)
)

// heldUpgrade describes an upgrade that can still be undone, because the cluster has kept its log
// format level.
type heldUpgrade struct {
	// Level is the level that all members support.
	Level uint32 `json:"level"`
	// Until is when the leader raises the level without a confirmation. It moves while a member is down.
	Until time.Time `json:"until"`
}

// formatLevels lets members of different versions work together, by keeping entries out of the log
// that the oldest member cannot decode.
//
// Each node reports the highest log format level that it supports (entry.Level). The leader raises
// Settings.MinVersion to the lowest of those when package settings allows it, and no node proposes an entry
// of a higher level. MinVersion is never lowered, because the log may already hold entries of that
// level.
type formatLevels struct {
	raft  *raftHandle
	peers *peers.Table
	clock *peers.Clock
	fsm   *fsm.FSM
}

// newFormatLevels returns the levels of the members in table.
func newFormatLevels(r *raftHandle, table *peers.Table, clock *peers.Clock, f *fsm.FSM) *formatLevels {
	return &formatLevels{raft: r, peers: table, clock: clock, fsm: f}
}

// live returns the last report of a member, and false if it is down or has not reported yet.
func (l *formatLevels) live(id string) (peers.Report, bool) {
	r, _, alive := l.peers.Live(id)
	return r, alive && r.Level != 0
}

// members summarizes the reports of the members of the Raft configuration.
func (l *formatLevels) members() levelhold.Members {
	all := levelhold.Members{Complete: true}
	for _, id := range l.raft.memberIDs() {
		r, ok := l.live(id)
		if !ok {
			all.Complete = false
			continue
		}
		window, _ := undoWindowAttr.Get(r).LastKnown()
		all.Level = min(cmp.Or(all.Level, r.Level), r.Level)
		all.Window = max(all.Window, window)
	}
	return all
}

// common returns the highest level that all members support, or 0 if one of them is down.
func (l *formatLevels) common() uint32 {
	if all := l.members(); all.Complete {
		return all.Level
	}
	return 0
}

// held implements cluster.Node.HeldUpgrade.
func (l *formatLevels) held() *heldUpgrade {
	level, members := l.fsm.Settings().MinVersion, l.members()
	if !levelhold.Applies(level, members) {
		return nil
	}
	_, now, _ := l.clock.Now()
	record, _, _ := holdRecord.Get(l.fsm)
	if record.Level <= level {
		if !members.Complete {
			return nil // The absent member may not be upgraded.
		}
		record = levelhold.Record{Level: members.Level, Window: members.Window} // The leader is about to write it.
	}
	return &heldUpgrade{Level: record.Level, Until: record.End(now).UTC().Truncate(time.Second)}
}

// obstacles describes the members that are not known to support a level.
func (l *formatLevels) obstacles(level uint32, report func(id string) (peers.Report, bool)) (reasons []string) {
	for _, id := range l.raft.memberIDs() {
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

// check implements cluster.Node.CheckFormatLevel.
func (l *formatLevels) check(data []byte) error { return l.require(entry.KindOf(data).Level()) }

// require implements cluster.Node.RequireFormatLevel.
func (l *formatLevels) require(need uint32) error {
	have := max(l.fsm.Settings().MinVersion, 1)
	if need <= have {
		return nil
	}
	reasons := l.obstacles(need, l.live)
	needsConfirmation := have >= entry.LevelPreviousRelease
	switch {
	case needsConfirmation && reasons == nil:
		reasons = []string{"the level is held so that the upgrade can be undone; run deucalion confirm-upgrade to raise it"}
	case needsConfirmation:
		reasons = append(reasons, "run deucalion confirm-upgrade once all nodes are up and upgraded")
	case reasons == nil:
		reasons = []string{"the leader is about to raise it"}
	}
	return fmt.Errorf("%w: it needs format level %d, the cluster is at %d: %s", errLevel, need, have, strings.Join(reasons, ", "))
}
