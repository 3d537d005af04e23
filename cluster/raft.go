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

// Leader returns the ID of the leader as this node knows it. The information is at most one
// election timeout old.
func (n *Node) Leader() (id string, ok bool) { return n.raft.leader() }

// IsLeader reports whether this node believes that it is the leader. See also ConfirmLeader.
func (n *Node) IsLeader() bool { return n.raft.isLeader() }

// CurrentTerm returns the latest Raft term that this node has seen.
func (n *Node) CurrentTerm() uint64 { return n.raft.term() }

// Servers returns the IDs of all members of the Raft configuration.
func (n *Node) Servers() (ids []string) { return n.raft.memberIDs() }

// Voters returns the IDs of the voting members of the Raft configuration.
func (n *Node) Voters() []string { return n.raft.voters() }

// raftHandle gives components access to the Raft instance, which does not exist until Node.Start.
// The methods that list members and commitIndex may be called earlier; the others may not.
type raftHandle struct {
	id  string   // The ID of this node.
	fsm *fsm.FSM // Only used to report why Raft has stopped.

	// instance is atomic because Raft calls the transport, which reads the configuration through
	// this handle, before raft.NewRaft has returned.
	instance  atomic.Pointer[raft.Raft]
	transport raftnet.Transport // Set by Node.Start before any component runs.

	transferring atomic.Bool   // True while this node is transferring its leadership.
	transferTerm atomic.Uint64 // The latest term whose leadership this node tried to transfer.
	reloadMu     sync.Mutex    // Serializes reload.

	// shutdown starts to shut Raft down. All calls return the same future, because a second call of
	// Raft's own Shutdown would complete before the first.
	shutdown    func() raft.Future
	stopped     chan struct{} // Closed once Raft has stopped. Its pending futures may never complete.
	markStopped func()        // Closes stopped. It may be called more than once.
}

func newRaftHandle(id string, f *fsm.FSM) *raftHandle {
	h := &raftHandle{id: id, fsm: f, stopped: make(chan struct{})}
	h.shutdown = sync.OnceValue(func() raft.Future {
		defer h.transport.StopIdling()
		return h.get().Shutdown()
	})
	h.markStopped = sync.OnceFunc(func() { close(h.stopped) })
	return h
}

// get returns the Raft instance, or nil before Raft has started.
func (h *raftHandle) get() *raft.Raft { return h.instance.Load() }

func (h *raftHandle) term() uint64 { return h.get().CurrentTerm() }

// commitIndex returns Raft's commit index, or 0 before Raft has started.
func (h *raftHandle) commitIndex() uint64 {
	if r := h.get(); r != nil {
		return r.CommitIndex()
	}
	return 0
}

func (h *raftHandle) isLeader() bool { return h.get().State() == raft.Leader }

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

func (h *raftHandle) memberIDs() (ids []string) {
	for _, s := range h.servers() {
		ids = append(ids, string(s.ID))
	}
	return ids
}

func (h *raftHandle) voters() []string { return raftnet.Voters(h.servers()) }

func (h *raftHandle) otherMembers() []string { return h.withoutSelf(h.memberIDs()) }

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
		return fmt.Errorf("%w: %w", ErrFSMFailed, err)
	}
	return fmt.Errorf("%w: %w", ErrStopped, err)
}
