// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

const (
	callRemove  = "remove-peer"
	callRemoved = "removed"
)

// errChangeInProgress is returned because the leader makes one membership change at a time, so that
// its safety checks still hold when the change is applied. It is retried.
var errChangeInProgress = errors.New("another membership change is in progress")

// Removal is the result of removing a node from the cluster.
type Removal struct {
	// Index is the log index of the configuration change, or 0 if the leader's response was lost.
	Index uint64 `json:"index"`
	// Voters lists the remaining voters.
	Voters []string `json:"voters"`
	// Running is true if the node was up and acknowledged its removal. Its process keeps running
	// outside the cluster, and rejoins only if it is restarted.
	Running bool `json:"running"`
	// Released lists the flags and configuration sections that other voters inherited from this node
	// alone. Their own values count from now on.
	Released []string `json:"released,omitempty"`
}

// RemovePeer removes node id from the Raft configuration and returns when the change is committed.
// It can be called on any node, and can shrink the cluster down to a single node. The node to
// remove may be up or down. If it is the leader, it transfers the leadership first. A removed node
// is added again if it restarts, or if it was down during the removal and comes back. The default
// timeout is 10 s.
//
// The error wraps ErrRejected if id is the only voter or the remaining voters would lack a quorum.
// The other errors are ErrUnknownNode, ErrNoLeader and ErrStopped.
func (n *Node) RemovePeer(ctx context.Context, id string) (*Removal, error) {
	return n.membership.remove(ctx, id)
}

// remove implements Node.RemovePeer.
func (m *membership) remove(ctx context.Context, id string) (*Removal, error) {
	wasMember := slices.Contains(m.raft.memberIDs(), id)
	removal, attempts, err := runOnLeader(ctx, m.leader, callRemove, id, m.removeAsLeader)
	switch removed := m.life.removed.Load(); {
	case err == nil:
		return removal, nil
	case removed != nil && id == m.id: // This node left the cluster before the response arrived.
		return &removed.removal, nil
	case wasMember && attempts > 1 && errors.Is(err, ErrUnknownNode): // An earlier attempt succeeded.
		return &Removal{}, nil
	case errors.Is(err, ErrNoLeader):
		q := m.peers.Quorum(m.raft.voters(), m.id)
		if q.Missing(id) {
			err = fmt.Errorf("%w; the vote of node %s is needed to remove it: start it again, and remove it while it runs", err, id)
		}
		if q.Lost() {
			err = fmt.Errorf("%w; %s", err, q.Warning())
		}
	}
	return nil, err
}

// removeAsLeader is the leader's part of RemovePeer.
func (m *membership) removeAsLeader(ctx context.Context, req adminRequest) (*Removal, error) {
	// A leader without a quorum is about to step down.
	if m.raft.transferring.Load() || m.peers.Quorum(m.raft.voters(), m.id).Lost() {
		return nil, errNotLeader
	}
	if !m.changeMu.TryLock() {
		return nil, errChangeInProgress
	}
	defer m.changeMu.Unlock()
	id := req.Target
	err := m.checkRemoval(ctx, id)
	if errors.Is(err, ErrUnknownNode) {
		// An earlier attempt may have appended the removal without committing it. The node is a
		// member until that entry commits, so commit another entry before reporting the node as
		// unknown.
		if e := m.awaitChange(ctx, m.raft.get().Apply(entry.EncodeNoop(), configChangeTimeout)); e != nil {
			err = fmt.Errorf("confirm that node %s is not a member: %w", id, e)
		}
	}
	if err != nil {
		m.logger.Info("Not removing a node", "id", id, "requested_on", req.Requester, "err", err)
		return nil, err
	}
	m.logger.Warn("Removing a node from the configuration", "id", id, "requested_on", req.Requester)
	if id == m.id {
		if err := m.transferrer.transferToBest(ctx); err != nil {
			return nil, fmt.Errorf("transfer leadership before removing the leader: %w", err)
		}
		return nil, errNotLeader // The caller retries on the new leader.
	}
	released := m.inheritance.get().Records.HeldOnlyBy(id)
	f := m.raft.get().RemoveServer(raft.ServerID(id), 0, configChangeTimeout)
	if err := m.awaitChange(ctx, f); err != nil {
		return nil, fmt.Errorf("remove node %s: %w", id, err)
	}
	removal := &Removal{Index: f.Index(), Voters: m.raft.voters(), Released: released}
	if len(released) > 0 {
		m.logger.Warn("Removed the last voter that had some of the settings in effect; the values of the remaining nodes count from now on",
			"id", id, "settings", strings.Join(released, ", "))
	}
	removal.Running = m.notifyRemoved(ctx, id, *removal)
	m.logger.Info("Node removed", "id", id, "requested_on", req.Requester, "index", f.Index(), "voters", removal.Voters)
	return removal, nil
}

// checkRemoval returns an error if node id is not a member or cannot be removed safely.
func (m *membership) checkRemoval(ctx context.Context, id string) error {
	if !slices.Contains(m.raft.memberIDs(), id) {
		return fmt.Errorf("%w: %s is not a cluster member", ErrUnknownNode, id)
	}
	voters := m.raft.voters()
	if !slices.Contains(voters, id) {
		return nil
	}
	remaining := slices.DeleteFunc(voters, func(v string) bool { return v == id })
	if len(remaining) == 0 {
		return fmt.Errorf("%w: node %s is the only voter; to shut the cluster down, stop the node", ErrRejected, id)
	}
	reports := m.peers.Poll(ctx, remaining...)
	var unable []string
	for _, v := range remaining {
		// A node that has lost its Raft state cannot vote. If the quorum depended on it, the
		// cluster might never elect a leader again.
		if r, ok := reports[v]; v != m.id && (!ok || !r.CanVote()) {
			unable = append(unable, v)
		}
	}
	if able := len(remaining) - len(unable); able < peers.Majority(len(remaining)) {
		return fmt.Errorf("%w: without node %s only %d of %d voters could vote, which is not a quorum; first bring back or remove %s",
			ErrRejected, id, able, len(remaining), strings.Join(unable, ", "))
	}
	return nil
}

// notifyRemoved informs a node of its removal, so that it neither requests votes nor is added
// again. It reports whether the node responded. One that did not is treated as down, and is added
// again when it comes back.
//
// Such a node still considers itself a voter, but cannot disrupt the cluster: Raft ignores vote
// requests from outside its configuration, and pre-vote keeps the node's term from increasing.
func (m *membership) notifyRemoved(ctx context.Context, id string, r Removal) bool {
	if !m.peers.Liveness(id).Alive() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, wire.DialTimeout)
	defer cancel()
	r.Running = true
	if _, err := wire.CallJSON[struct{}](ctx, m.network.calls, id, callRemoved, r); err != nil {
		m.logger.Info("The removed node does not respond; it will be added again if it comes back", "id", id, "err", err)
		return false
	}
	return true
}

// handleRemoved shuts Raft down after this node was removed. The process keeps running, because a
// supervisor would restart it at once, and it would then rejoin.
func (m *membership) handleRemoved(_ context.Context, r Removal) (none struct{}, err error) {
	removed := &removedError{r}
	if !m.life.removed.CompareAndSwap(nil, removed) {
		return none, nil
	}
	m.logger.Error("This node is no longer a member of the cluster", "err", removed, "voters", r.Voters)
	m.life.rejectRequests()
	m.life.spawn(func(ctx context.Context) {
		if m.raft.await(ctx, m.raft.shutdown()) == nil {
			m.raft.markStopped()
		}
	})
	return none, nil
}

// removedError is the reason that a removed node is not ready.
type removedError struct{ removal Removal }

func (e *removedError) Error() string {
	return fmt.Sprintf("this node was removed from the cluster at log index %d and is idle until it is restarted; "+
		"stop it if it should not rejoin", e.removal.Index)
}

// Is makes the error match ErrStopped.
func (*removedError) Is(target error) bool { return target == ErrStopped }
