// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/raftnet"
	"github.com/deucaliondb/deucalion/fsm"
)

// raftHandle gives components access to the Raft instance, which does not exist until start.
// The methods that list members and commitIndex may be called earlier; the others may not.
type raftHandle struct {
	id  string   // The ID of this node.
	fsm *fsm.FSM // Only used to report why Raft has stopped.

	// instance is atomic because Raft calls the transport, which reads the configuration through
	// this handle, before raft.NewRaft has returned.
	instance  atomic.Pointer[raft.Raft]
	transport raftnet.Transport // Set by start before any component runs.

	transferring atomic.Bool   // True while this node is transferring its leadership.
	transferTerm atomic.Uint64 // The latest term whose leadership this node tried to transfer.
	reloadMu     sync.Mutex    // Serializes reload.

	shutdownOnce func() raft.Future
	stopped      chan struct{} // Closed once Raft has stopped. Its pending futures may never complete.
	stoppedOnce  sync.Once
}

// newRaftHandle returns the handle of node id, whose Raft has not started.
func newRaftHandle(id string, f *fsm.FSM) *raftHandle {
	h := &raftHandle{id: id, fsm: f, stopped: make(chan struct{})}
	h.shutdownOnce = sync.OnceValue(func() raft.Future {
		defer h.transport.StopIdling()
		return h.get().Shutdown()
	})
	return h
}

// shutdown starts to shut Raft down. All calls return the same future, because a second call of
// Raft's own Shutdown would complete before the first.
func (h *raftHandle) shutdown() raft.Future { return h.shutdownOnce() }

// markStopped releases the waits for futures that Raft has abandoned. It may be called more than once.
func (h *raftHandle) markStopped() { h.stoppedOnce.Do(func() { close(h.stopped) }) }

// Transport returns Raft's transport.
func (h *raftHandle) Transport() raftnet.Transport { return h.transport }

// beginTransfer records the start of a leadership transfer. It returns false if one is in progress.
func (h *raftHandle) beginTransfer() bool {
	if !h.transferring.CompareAndSwap(false, true) {
		return false
	}
	h.transferTerm.Store(h.term())
	return true
}

// endTransfer records the end of a leadership transfer, whatever its outcome.
func (h *raftHandle) endTransfer() { h.transferring.Store(false) }

// isTransferring reports whether this node is transferring its leadership.
func (h *raftHandle) isTransferring() bool { return h.transferring.Load() }

// lastTransferTerm returns the latest term whose leadership this node tried to transfer.
func (h *raftHandle) lastTransferTerm() uint64 { return h.transferTerm.Load() }

// get returns the Raft instance, or nil before Raft has started.
func (h *raftHandle) get() *raft.Raft { return h.instance.Load() }

// term returns the latest term that this node has seen.
func (h *raftHandle) term() uint64 { return h.get().CurrentTerm() }

// commitIndex returns Raft's commit index, or 0 before Raft has started.
func (h *raftHandle) commitIndex() uint64 {
	if r := h.get(); r != nil {
		return r.CommitIndex()
	}
	return 0
}

// isLeader reports whether this node believes that it is the leader.
func (h *raftHandle) isLeader() bool { return h.get().State() == raft.Leader }

// leader returns the leader as this node knows it.
func (h *raftHandle) leader() (id string, ok bool) {
	if h.get().State() == raft.Shutdown {
		return "", false
	}
	_, leader := h.get().LeaderWithID()
	return string(leader), leader != ""
}

// leadingTerm returns the current term and whether this node is the leader of that term.
func (h *raftHandle) leadingTerm() (term uint64, isLeader bool) {
	for {
		term, isLeader = h.term(), h.isLeader()
		// Raft steps down before it changes the term, so an unchanged term makes the pair
		// consistent.
		if h.term() == term {
			return term, isLeader
		}
	}
}

// termAndLeader returns the current term and its leader, or "" if none is known.
func (h *raftHandle) termAndLeader() (term uint64, leader string) {
	for {
		term = h.term()
		// Raft forgets the leader before it changes the term.
		if leader, _ = h.leader(); h.term() == term {
			return term, leader
		}
	}
}

// lastTerm returns the term of the last entry in the log or the newest snapshot. It is slow.
func (h *raftHandle) lastTerm() uint64 {
	stats := h.get().Stats()
	inLog, _ := strconv.ParseUint(stats["last_log_term"], 10, 64)
	inSnapshot, _ := strconv.ParseUint(stats["last_snapshot_term"], 10, 64)
	return max(inLog, inSnapshot)
}

// snapshot makes Raft take a snapshot, and waits until it is done or Raft has stopped.
func (h *raftHandle) snapshot() error {
	return raftnet.WithShutdownCh(h.get().Snapshot(), h.stopped).Error()
}

// reload changes the configuration of the running Raft.
func (h *raftHandle) reload(change func(*raft.ReloadableConfig)) error {
	h.reloadMu.Lock()
	defer h.reloadMu.Unlock()
	old := h.get().ReloadableConfig()
	c := old
	if change(&c); c == old {
		return nil
	}
	return h.get().ReloadConfig(c)
}

// hasState reports whether this node has ever been part of a cluster. Such a node never bootstraps
// a new one.
func (h *raftHandle) hasState() bool {
	return len(h.servers()) > 0 || h.get().LastIndex() > 0 || h.term() > 0
}

// servers returns the members of the latest Raft configuration, or nil before Raft has started.
func (h *raftHandle) servers() []raft.Server {
	r := h.get()
	if r == nil {
		return nil
	}
	return r.GetConfiguration().Configuration().Servers
}

// memberIDs returns the IDs of all members.
func (h *raftHandle) memberIDs() (ids []string) {
	for _, s := range h.servers() {
		ids = append(ids, string(s.ID))
	}
	return ids
}

// voters returns the IDs of the voting members.
func (h *raftHandle) voters() []string { return raftnet.Voters(h.servers()) }

// otherMembers returns the members other than this node.
func (h *raftHandle) otherMembers() []string { return h.withoutSelf(h.memberIDs()) }

// otherVoters returns the voters other than this node.
func (h *raftHandle) otherVoters() []string { return h.withoutSelf(h.voters()) }

func (h *raftHandle) withoutSelf(ids []string) []string {
	return slices.DeleteFunc(ids, func(id string) bool { return id == h.id })
}

// await is like result, but returns early if ctx is done.
func (h *raftHandle) await(ctx context.Context, f raft.Future) error {
	done := make(chan error, 1)
	go func() { done <- h.result(f) }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// result waits for a Raft future and returns its error. If Raft stops first, the error wraps
// ErrStopped, or ErrFSMFailed if a failure of the FSM was the cause.
func (h *raftHandle) result(f raft.Future) error {
	err := raftnet.WithShutdownCh(f, h.stopped).Error()
	switch {
	case !errors.Is(err, raft.ErrRaftShutdown):
		return err
	case h.fsm.Err() != nil:
		return fmt.Errorf("%w: %w", errFSMFailed, err)
	}
	return fmt.Errorf("%w: %w", errStopped, err)
}
