// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/fsm"
)

// Raft gives components access to the Raft instance, which does not exist until start.
// The methods that list members and CommitIndex may be called earlier; the others may not.
type Raft struct {
	id  string   // The ID of this node.
	fsm *fsm.FSM // Only used to report why Raft has stopped.

	// instance is atomic because Raft calls the transport, which reads the configuration through
	// this handle, before raft.NewRaft has returned.
	instance  atomic.Pointer[raft.Raft]
	transport Transport // Set by start before any component runs.

	transferring atomic.Bool   // True while this node is transferring its leadership.
	transferTerm atomic.Uint64 // The latest term whose leadership this node tried to transfer.
	reloadMu     sync.Mutex    // Serializes reload.

	shutdownOnce func() raft.Future
	stopped      chan struct{} // Closed once Raft has stopped. Its pending futures may never complete.
	stoppedOnce  sync.Once
}

// NewRaft returns the handle of node id, whose Raft has not started.
func NewRaft(id string, f *fsm.FSM) *Raft {
	h := &Raft{id: id, fsm: f, stopped: make(chan struct{})}
	h.shutdownOnce = sync.OnceValue(func() raft.Future {
		defer h.transport.StopIdling()
		return h.Get().Shutdown()
	})
	return h
}

// Shutdown starts to shut Raft down. All calls return the same future, because a second call of
// Raft's own Shutdown would complete before the first.
func (h *Raft) Shutdown() raft.Future { return h.shutdownOnce() }

// MarkStopped releases the waits for futures that Raft has abandoned. It may be called more than once.
func (h *Raft) MarkStopped() { h.stoppedOnce.Do(func() { close(h.stopped) }) }

// Transport returns Raft's transport.
func (h *Raft) Transport() Transport { return h.transport }

// BeginTransfer records the start of a leadership transfer. It returns false if one is in progress.
func (h *Raft) BeginTransfer() bool {
	if !h.transferring.CompareAndSwap(false, true) {
		return false
	}
	h.transferTerm.Store(h.Term())
	return true
}

// EndTransfer records the end of a leadership transfer, whatever its outcome.
func (h *Raft) EndTransfer() { h.transferring.Store(false) }

// IsTransferring reports whether this node is transferring its leadership.
func (h *Raft) IsTransferring() bool { return h.transferring.Load() }

// LastTransferTerm returns the latest term whose leadership this node tried to transfer.
func (h *Raft) LastTransferTerm() uint64 { return h.transferTerm.Load() }

// Get returns the Raft instance, or nil before Raft has started.
func (h *Raft) Get() *raft.Raft { return h.instance.Load() }

// Term returns the latest term that this node has seen.
func (h *Raft) Term() uint64 { return h.Get().CurrentTerm() }

// CommitIndex returns Raft's commit index, or 0 before Raft has started.
func (h *Raft) CommitIndex() uint64 {
	r := h.Get()
	if r != nil {
		return r.CommitIndex()
	}
	return 0
}

// IsLeader reports whether this node believes that it is the leader.
func (h *Raft) IsLeader() bool { return h.Get().State() == raft.Leader }

// Leader returns the leader as this node knows it.
func (h *Raft) Leader() (id string, ok bool) {
	if h.Get().State() == raft.Shutdown {
		return "", false
	}
	_, leader := h.Get().LeaderWithID()
	return string(leader), leader != ""
}

// LeadingTerm returns the current term and whether this node is the leader of that term.
func (h *Raft) LeadingTerm() (term uint64, isLeader bool) {
	for {
		term, isLeader = h.Term(), h.IsLeader()
		// Raft steps down before it changes the term, so an unchanged term makes the pair
		// consistent.
		if h.Term() == term {
			return term, isLeader
		}
	}
}

// TermAndLeader returns the current term and its leader, or "" if none is known.
func (h *Raft) TermAndLeader() (term uint64, leader string) {
	for {
		term = h.Term()
		// Raft forgets the leader before it changes the term.
		leader, _ = h.Leader()
		if h.Term() == term {
			return term, leader
		}
	}
}

// LastTerm returns the term of the last entry in the log or the newest snapshot. It is slow.
func (h *Raft) LastTerm() uint64 {
	stats := h.Get().Stats()
	inLog, _ := strconv.ParseUint(stats["last_log_term"], 10, 64)
	inSnapshot, _ := strconv.ParseUint(stats["last_snapshot_term"], 10, 64)
	return max(inLog, inSnapshot)
}

// Snapshot makes Raft take a snapshot, and waits until it is done or Raft has stopped.
func (h *Raft) Snapshot() error {
	return withShutdownCh(h.Get().Snapshot(), h.stopped).Error()
}

// Reload changes the configuration of the running Raft.
func (h *Raft) Reload(change func(*raft.ReloadableConfig)) error {
	h.reloadMu.Lock()
	defer h.reloadMu.Unlock()
	old := h.Get().ReloadableConfig()
	c := old
	change(&c)
	if c == old {
		return nil
	}
	return h.Get().ReloadConfig(c)
}

// HasState reports whether this node has ever been part of a cluster. Such a node never bootstraps
// a new one.
func (h *Raft) HasState() bool {
	return len(h.Servers()) > 0 || h.Get().LastIndex() > 0 || h.Term() > 0
}

// Servers returns the members of the latest Raft configuration, or nil before Raft has started.
func (h *Raft) Servers() []raft.Server {
	r := h.Get()
	if r == nil {
		return nil
	}
	return r.GetConfiguration().Configuration().Servers
}

// MemberIDs returns the IDs of all members.
func (h *Raft) MemberIDs() (ids []string) {
	for _, s := range h.Servers() {
		ids = append(ids, string(s.ID))
	}
	return ids
}

// Voters returns the IDs of the voting members.
func (h *Raft) Voters() []string { return Voters(h.Servers()) }

// OtherMembers returns the members other than this node.
func (h *Raft) OtherMembers() []string { return h.withoutSelf(h.MemberIDs()) }

// OtherVoters returns the voters other than this node.
func (h *Raft) OtherVoters() []string { return h.withoutSelf(h.Voters()) }

func (h *Raft) withoutSelf(ids []string) []string {
	return slices.DeleteFunc(ids, func(id string) bool { return id == h.id })
}

// Await is like result, but returns early if ctx is done.
func (h *Raft) Await(ctx context.Context, f raft.Future) error {
	done := make(chan error, 1)
	go func() { done <- h.Result(f) }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Result waits for a Raft future and returns its error. If Raft stops first, the error wraps
// ErrStopped, or ErrFSMFailed if a failure of the FSM was the cause.
func (h *Raft) Result(f raft.Future) error {
	err := withShutdownCh(f, h.stopped).Error()
	switch {
	case !errors.Is(err, raft.ErrRaftShutdown):
		return err
	case h.fsm.Err() != nil:
		return fmt.Errorf("%w: %w", ErrFSMFailed, err)
	}
	return fmt.Errorf("%w: %w", ErrStopped, err)
}
