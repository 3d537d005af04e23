// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// ConfirmUpgrade ends the undo window of an upgrade, and returns when the cluster uses the highest
// log format level. The error wraps ErrRejected if a member is down or is not upgraded.
func (m *Manager) ConfirmUpgrade(ctx context.Context) (protocol.UpgradeConfirmation, error) {
	ctx, cancel := raftnode.WithTimeout(ctx, raftnode.DefaultTimeout)
	defer cancel()
	// The leader checks again, but one of the previous release would only confirm its own level.
	if err := m.checkConfirmable(ctx); err != nil {
		return protocol.UpgradeConfirmation{}, err
	}
	result, _, err := raftnode.RunOnLeader(ctx, m.leader, protocol.ConfirmUpgradeCall, protocol.AdminRequest{}, m.confirmAsLeader)
	if err != nil || m.disk.Full() != nil { // A node with a full disk gets no entries.
		return result, err
	}
	return result, m.fsm.Wait(ctx, result.Index)
}

// checkConfirmable returns an error unless the cluster has this node's level, or can have it.
func (m *Manager) checkConfirmable(ctx context.Context) error {
	if m.fsm.Settings().MinVersion >= m.fsm.Level() {
		return nil
	}
	fresh := m.peers.Poll(ctx, m.raft.OtherMembers()...)
	obstacles := m.levels.Obstacles(m.fsm.Level(), func(id string) (peers.Report, bool) {
		r, responded := fresh[id]
		if id == m.id {
			return m.levels.Live(id)
		}
		return r, responded
	})
	if len(obstacles) > 0 {
		return fmt.Errorf("%w: %s; all members must be up and upgraded", raftnode.ErrRejected, strings.Join(obstacles, ", "))
	}
	return nil
}

// confirmAsLeader is the leader's part of ConfirmUpgrade. The settings task raises the level, so that
// none of its own proposals can overtake that one.
func (m *Manager) confirmAsLeader(ctx context.Context, _ protocol.AdminRequest) (protocol.UpgradeConfirmation, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.leader.Context(), cancel)()
	if err := m.checkConfirmable(ctx); err != nil {
		return protocol.UpgradeConfirmation{}, err
	}
	before := m.fsm.Settings().MinVersion
	m.replicator.hold.confirmations.Add(1)
	defer m.replicator.hold.confirmations.Add(-1)
	m.leadership.RunLeaderTask(ctx, settingsTask)
	level := m.fsm.Settings().MinVersion
	if level < m.fsm.Level() {
		return protocol.UpgradeConfirmation{}, raftnode.ErrNotLeader // Makes the caller retry.
	}
	return protocol.UpgradeConfirmation{Level: level, Raised: level > before, Index: m.raft.CommitIndex()}, nil
}

// levelHold decides on the leader when the cluster's level rises. See package raftnode.
type levelHold struct {
	fsm    *fsm.FSM
	levels *raftnode.Levels
	clock  *peers.Clock
	put    func(context.Context, kv.Changes) error
	logger *slog.Logger

	confirmations atomic.Int32 // The calls of ConfirmUpgrade in progress.
	updated       time.Time    // When this node last proposed a record. Used only by review.
}

// review updates the replicated record, and returns the level that the cluster may use now, or 0 if
// it must keep its level. Calls must not overlap.
func (h *levelHold) review(ctx context.Context) (allowed uint32, err error) {
	facts := h.facts()
	have, _, _ := raftnode.HoldRecord.Get(h.fsm) // An unreadable record only restarts the window.
	want := raftnode.NextHold(have, facts)
	isHeld := raftnode.HoldApplies(facts.Level, facts.Members) && !want.Ended() && h.confirmations.Load() == 0
	if facts.Members.Complete && !isHeld {
		allowed = facts.Members.Level
	}
	if want == have {
		return allowed, nil
	}
	var changes kv.Changes
	if want == (raftnode.Hold{}) {
		raftnode.HoldRecord.Delete(&changes)
	} else {
		raftnode.HoldRecord.Set(&changes, want)
	}
	if isHeld && want.Level != 0 && want.Elapsed == 0 {
		h.logger.Info("All nodes are upgraded; the log format level is held so that the upgrade can be undone, until you run deucalion confirm-upgrade",
			"cluster_level", facts.Level, "supported_level", want.Level, "until", want.End(facts.Now).UTC().Format(time.RFC3339))
	}
	h.updated = time.Now()
	return allowed, h.put(ctx, changes)
}

func (h *levelHold) facts() raftnode.HoldFacts {
	_, now, _ := h.clock.Now()
	facts := raftnode.HoldFacts{
		Level: h.fsm.Settings().MinVersion, Members: h.levels.Members(), SinceUpdate: time.Since(h.updated), Now: now,
	}
	// Tasks run only after the leader has applied the first entry of its term.
	for _, t := range h.fsm.Terms() {
		facts.PreviousTerm, facts.Term = facts.Term, t.Term
	}
	return facts
}
