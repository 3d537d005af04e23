// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"strings"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// CheckFormatLevel returns an error that wraps ErrLevel if the cluster's log format level is too
// low for the entry b. The error names the members that must be upgraded.
func (n *Node) CheckFormatLevel(b []byte) error { return n.levels.check(b) }

// RequireFormatLevel is like CheckFormatLevel, for a feature that needs the given level although it
// has no entry kind of its own.
func (n *Node) RequireFormatLevel(level uint32) error { return n.levels.require(level) }

// formatLevels lets members of different versions work together, by keeping entries out of the log
// that the oldest member cannot decode.
//
// Each node reports the highest log format level that it supports (entry.Level). The leader raises
// Settings.MinVersion to the lowest of those, and no node proposes an entry of a higher level.
// MinVersion is never lowered, because the log may already hold entries of that level.
type formatLevels struct {
	raft  *raftHandle
	peers *peers.Table
	fsm   *fsm.FSM
}

// common returns the highest level that all members of the Raft configuration support, or 0 if
// one of them is down.
func (l *formatLevels) common() uint32 {
	lowest := uint32(0)
	for _, id := range l.raft.memberIDs() {
		m, _, alive := l.peers.Live(id)
		if !alive || m.Level == 0 {
			return 0
		}
		if lowest == 0 || m.Level < lowest {
			lowest = m.Level
		}
	}
	return lowest
}

// check implements Node.CheckFormatLevel.
func (l *formatLevels) check(data []byte) error { return l.require(entry.KindOf(data).Level()) }

// require implements Node.RequireFormatLevel.
func (l *formatLevels) require(need uint32) error {
	have := max(l.fsm.Settings().MinVersion, 1)
	if need <= have {
		return nil
	}
	var reasons []string
	for _, id := range l.raft.memberIDs() {
		m, _, alive := l.peers.Live(id)
		switch {
		case !alive || m.Level == 0:
			reasons = append(reasons, fmt.Sprintf("node %s is unreachable", id))
		case m.Level < need:
			reasons = append(reasons, fmt.Sprintf("node %s (version %s) supports level %d and must be upgraded", id, m.Version, m.Level))
		}
	}
	if reasons == nil {
		reasons = []string{"the leader is about to raise it"}
	}
	return fmt.Errorf("%w: it needs format level %d, the cluster is at %d: %s", ErrLevel, need, have, strings.Join(reasons, ", "))
}
