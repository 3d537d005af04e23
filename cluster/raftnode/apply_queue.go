// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"strconv"

	"github.com/deucaliondb/deucalion/cluster/peers"
)

// maxQueuedBatches is the length at which Raft's queue for the FSM counts as full. When its 128
// slots are really full, Raft's main loop blocks and stops answering heartbeats, so a stalled FSM
// would cause elections. The rest is for the entries that are already on their way.
const maxQueuedBatches = 64

// ApplyQueueFull reports whether Raft should be given no more committed entries for now.
func (h *Raft) ApplyQueueFull() bool {
	r := h.Get()
	// Stats is slow, so first rule out the common case. Every batch has at least one entry.
	applied, _ := h.fsm.Applied()
	if r.AppliedIndex() < applied+maxQueuedBatches {
		return false
	}
	queued, _ := strconv.Atoi(r.Stats()["fsm_pending"])
	return queued >= maxQueuedBatches
}

// commitLimit returns the highest commit index that this follower should learn of now. A follower
// whose FSM is behind thus keeps storing entries and answering heartbeats, and applies the entries
// later. One message adds at most one batch to the FSM's queue. It is always safe to know less about
// the commit index.
func (h *Raft) commitLimit() uint64 {
	r := h.Get()
	if h.ApplyQueueFull() {
		return r.CommitIndex()
	}
	return max(r.CommitIndex(), r.AppliedIndex()) + BatchEntries
}

// mayLimitCommit reports whether commitLimit may be holding back the follower that sent r.
func mayLimitCommit(r peers.Report, fresh bool) bool {
	return !fresh || r.LastIndex >= r.AppliedIndex+maxQueuedBatches
}
