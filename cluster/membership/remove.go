// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// errChangeInProgress is returned because the leader makes one membership change at a time, so that
// its safety checks still hold when the change is applied. It is retried.
var errChangeInProgress = errors.New("another membership change is in progress")

// RemovePeer removes node id from the Raft configuration and returns when the change is committed.
// It can be called on any node, and can shrink the cluster down to a single node. The node to
// remove may be up or down. If it is the leader, it transfers the leadership first. A removed node
// is added again only with an empty data directory. The default timeout is 10 s.
//
// The error wraps ErrRejected if id is the only voter, if the remaining voters would lack a quorum,
// or if none of them has a setting that is in effect. The other errors are ErrUnknownNode,
// ErrNoLeader and ErrStopped.
func (m *Manager) RemovePeer(ctx context.Context, id string) (*protocol.Removal, error) {
	return m.remove(ctx, protocol.AdminRequest{Target: id, Permanent: true})
}

// ForceRemovePeer is like RemovePeer, but also removes the last voter that has a setting. The values
// of the remaining voters then take effect, even if they delete samples.
func (m *Manager) ForceRemovePeer(ctx context.Context, id string) (*protocol.Removal, error) {
	return m.remove(ctx, protocol.AdminRequest{Target: id, Permanent: true, Force: true})
}

// SuspendPeer is like RemovePeer, but for a node that an orchestrator stops. The node is added again
// when it restarts, and its settings do not prevent the removal.
func (m *Manager) SuspendPeer(ctx context.Context, id string) (*protocol.Removal, error) {
	return m.remove(ctx, protocol.AdminRequest{Target: id})
}

func (m *Manager) remove(ctx context.Context, req protocol.AdminRequest) (*protocol.Removal, error) {
	id := req.Target
	wasMember := slices.Contains(m.raft.MemberIDs(), id)
	removal, attempts, err := raftnode.RunOnLeader(ctx, m.leader, protocol.RemovePeerCall, req, m.removeAsLeader)
	removed, isRemoved := errors.AsType[*removedError](m.life.Removal())
	switch {
	case err == nil:
		return removal, nil
	case isRemoved && id == m.id: // This node left the cluster before the response arrived.
		return &removed.notice.Removal, nil
	case wasMember && attempts > 1 && errors.Is(err, raftnode.ErrUnknownNode): // An earlier attempt succeeded.
		return &protocol.Removal{}, nil
	case errors.Is(err, raftnode.ErrNoLeader):
		q := m.peers.Quorum(m.raft.Voters(), m.id)
		if q.Lost() {
			err = fmt.Errorf("%w: a removal needs a quorum, but only %d of %d voters are available; "+
				"start the other nodes with their data, or use deucalion recover if it is lost", raftnode.ErrNoLeader, q.Reachable, q.Voters)
		}
	}
	return nil, err
}

// removeAsLeader is the leader's part of RemovePeer.
func (m *Manager) removeAsLeader(ctx context.Context, req protocol.AdminRequest) (*protocol.Removal, error) {
	// A leader without a quorum is about to step down.
	if m.raft.IsTransferring() || m.peers.Quorum(m.raft.Voters(), m.id).Lost() {
		return nil, raftnode.ErrNotLeader
	}
	if !m.changeMu.TryLock() {
		return nil, errChangeInProgress
	}
	defer m.changeMu.Unlock()
	id := req.Target
	held, err := m.checkRemoval(ctx, req)
	if errors.Is(err, raftnode.ErrUnknownNode) {
		// An earlier attempt may have appended the removal without committing it. The node is a
		// member until that entry commits, so commit another entry before reporting the node as
		// unknown.
		if commitErr := m.awaitChange(ctx, m.raft.Get().Apply(entry.EncodeNoop(), configChangeTimeout)); commitErr != nil {
			err = fmt.Errorf("confirm that node %s is not a member: %w", id, commitErr)
		}
	}
	if err != nil {
		m.logger.Info("Not removing a node", "id", id, "requested_on", req.Requester, "err", err)
		return nil, err
	}
	m.logger.Warn("Removing a node from the configuration", "id", id, "requested_on", req.Requester)
	if id == m.id {
		if err := m.failover.TransferToBest(ctx); err != nil {
			return nil, fmt.Errorf("transfer leadership before removing the leader: %w", err)
		}
		return nil, raftnode.ErrNotLeader // The caller retries on the new leader.
	}
	if req.Permanent {
		if err := m.recordRemoval(ctx, id); err != nil {
			return nil, fmt.Errorf("record the removal of node %s: %w", id, err)
		}
	}
	f := m.raft.Get().RemoveServer(raft.ServerID(id), 0, configChangeTimeout)
	if err := m.awaitChange(ctx, f); err != nil {
		return nil, fmt.Errorf("remove node %s: %w", id, err)
	}
	removal := &protocol.Removal{Index: f.Index(), Voters: m.raft.Voters()}
	if req.Force && len(held) > 0 {
		if err := m.settings.Release(ctx, held); err != nil {
			return nil, fmt.Errorf("node %s is removed, but its retention settings may stay in effect: %w", id, err)
		}
		removal.Released = held
		m.logger.Warn("Removed the last voter that had some of the settings in effect; the values of the remaining nodes count from now on",
			"id", id, "settings", strings.Join(held, ", "))
	}
	if m.peers.Liveness(id).Alive() {
		removal.Running = m.notifyRemoved(ctx, id, protocol.RemovalNotice{Removal: *removal, Permanent: req.Permanent})
	}
	m.logger.Info("Node removed", "id", id, "requested_on", req.Requester, "index", f.Index(), "voters", removal.Voters)
	return removal, nil
}

// checkRemoval returns an error if the node is not a member or cannot be removed safely. held lists
// the settings in effect that only this node has.
func (m *Manager) checkRemoval(ctx context.Context, req protocol.AdminRequest) (held []string, _ error) {
	id := req.Target
	if !slices.Contains(m.raft.MemberIDs(), id) {
		return nil, fmt.Errorf("%w: %s is not a cluster member", raftnode.ErrUnknownNode, id)
	}
	voters := m.raft.Voters()
	if !slices.Contains(voters, id) {
		return nil, nil
	}
	remaining := slices.DeleteFunc(voters, func(v string) bool { return v == id })
	if len(remaining) == 0 {
		return nil, fmt.Errorf("%w: node %s is the only voter; to shut the cluster down, stop the node", raftnode.ErrRejected, id)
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
	able := len(remaining) - len(unable)
	if able < peers.Majority(len(remaining)) {
		return nil, fmt.Errorf("%w: without node %s only %d of %d voters could vote, which is not a quorum; first bring back or remove %s",
			raftnode.ErrRejected, id, able, len(remaining), strings.Join(unable, ", "))
	}
	held = m.settings.HeldOnlyBy(id, reports)
	if len(held) > 0 && req.Permanent && !req.Force {
		return nil, fmt.Errorf("%w: node %s is the last voter with the values in effect of %s; first give the other nodes its flags and files, "+
			"or use --force (force=true in the API) to let their own values take effect, which can delete samples",
			raftnode.ErrRejected, id, strings.Join(held, ", "))
	}
	return held, nil
}

// notifyRemoved informs a node of its removal, so that it neither requests votes nor is added
// again. It reports whether the node responded.
//
// One that did not still considers itself a voter, but cannot disrupt the cluster: Raft ignores vote
// requests from outside its configuration, and pre-vote keeps the node's term from increasing.
func (m *Manager) notifyRemoved(ctx context.Context, id string, notice protocol.RemovalNotice) bool {
	ctx, cancel := context.WithTimeout(ctx, transport.DialTimeout)
	defer cancel()
	notice.Running = true
	if _, err := protocol.RemovedCall.Do(ctx, m.network.Calls(), id, notice); err != nil {
		m.logger.Info("The removed node does not respond", "id", id, "err", err)
		return false
	}
	return true
}

// handleRemoved shuts Raft down after this node was removed. The process keeps running, because a
// supervisor would only restart it.
func (m *Manager) handleRemoved(_ context.Context, r protocol.RemovalNotice) (none struct{}, err error) {
	removed := &removedError{r}
	if !m.life.MarkRemoved(removed) {
		return none, nil
	}
	m.logger.Error("This node is no longer a member of the cluster", "err", removed, "voters", r.Voters)
	m.life.RejectRequests()
	m.life.Go(func(ctx context.Context) {
		if m.raft.Await(ctx, m.raft.Shutdown()) == nil {
			m.raft.MarkStopped()
		}
	})
	return none, nil
}

// removedError is the reason that a removed node is not ready.
type removedError struct{ notice protocol.RemovalNotice }

func (e *removedError) Error() string {
	if !e.notice.Permanent {
		return fmt.Sprintf("this node was removed from the cluster at log index %d and is idle until it is restarted", e.notice.Index)
	}
	return "this node was removed from the cluster and is idle; stop it, or to add it again, move its data directory aside and restart it"
}

// Is makes the error match ErrStopped.
func (*removedError) Is(target error) bool { return target == raftnode.ErrStopped }
