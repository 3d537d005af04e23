// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package membership

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/failover"
	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
)

const (
	membershipInterval  = time.Second
	configChangeTimeout = 5 * time.Second

	// A non-voter is promoted after it has been within failover.MaxVoterLag entries of the leader for
	// promotionChecks checks in a row. A lagging voter would delay every commit as soon as another
	// voter fails.
	promotionChecks = 3
)

// reconcile is the leader task that compares the Raft configuration with gossip. It adds new nodes
// as non-voters and promotes those that have caught up, making at most one change per run. It never
// removes a member, because an unresponsive one may be back with its vote in a minute. That
// decision is left to an operator; see RemovePeer.
//
// Changed addresses are not written to the configuration. That is unnecessary, because every node
// looks an address up in gossip, which persists it, before it falls back to the configuration. It
// would also trigger a data race in raft v1.7.3: startStopReplication replaces a follower's Server
// while updateLastAppended reads it without a lock.
func (m *Manager) reconcile(ctx context.Context) error {
	if m.raft.IsTransferring() {
		return nil
	}
	if !m.changeMu.TryLock() {
		return nil
	}
	defer m.changeMu.Unlock()
	servers := make(map[string]raft.Server)
	for _, s := range m.raft.Servers() {
		servers[string(s.ID)] = s
	}
	for id := range servers {
		if m.wasRemoved(id) { // The removal has failed.
			return m.forgetRemoval(ctx, id)
		}
	}
	level := m.fsm.Settings().MinVersion
	for _, node := range m.network.LiveMembers() {
		s, isMember := servers[node.ID]
		switch {
		case m.wasRemoved(node.ID):
			if err := m.reviewRemoved(ctx, node); err != nil {
				return err
			}
		case node.Level < level:
			if m.logLimiter.Allow("too old " + node.ID) {
				m.logger.Error("A node is too old for the cluster; upgrade it",
					"id", node.ID, "version", node.Version, "supported_level", node.Level, "cluster_level", level)
			}
		case !isMember:
			if !m.canJoin(ctx, node) {
				continue
			}
			m.logger.Info("Adding a node as non-voter", "id", node.ID, "address", node.Address)
			f := m.raft.Get().AddNonvoter(raft.ServerID(node.ID), uniqueAddress(node, servers), 0, configChangeTimeout)
			return m.awaitChange(ctx, f)
		case s.Suffrage != raft.Voter:
			passed := m.runPromotionCheck(ctx, node.ID)
			// The first inheritance record gives every voter its own vote, so it must not include a new node.
			if !passed || !m.settings.HasInheritanceRecords() {
				continue
			}
			delete(m.passedChecks, node.ID)
			m.logger.Info("Promoting a node to voter because it has caught up", "id", node.ID)
			return m.awaitChange(ctx, m.raft.Get().AddVoter(s.ID, s.Address, 0, configChangeTimeout))
		}
	}
	return nil
}

// uniqueAddress returns the address under which node is added to the configuration. Raft rejects
// duplicate addresses, and a member that has moved may still be listed with this one. In that case
// the address is prefixed with the node ID, like the addresses that Raft dials.
func uniqueAddress(node gossip.Member, servers map[string]raft.Server) raft.ServerAddress {
	for _, s := range servers {
		if string(s.Address) == node.Address {
			return raftnode.Target(node.ID, node.Address)
		}
	}
	return raft.ServerAddress(node.Address)
}

// canJoin polls node and reports whether it may be added. It must respond, must not have been
// removed or have a failed FSM, and must either be new or have belonged to this cluster before. A
// node that has Raft state but has not published a cluster ID yet is checked again in the next run.
func (m *Manager) canJoin(ctx context.Context, node gossip.Member) bool {
	r, err := m.peers.PollOne(ctx, protocol.PollRequest{}, node.ID)
	if err != nil && m.logLimiter.Allow("unreachable "+node.ID) {
		m.logger.Warn("Cannot add a node because it does not respond at its advertised address; check its --cluster.advertise-address",
			"id", node.ID, "address", node.Address, "err", err)
	}
	if err != nil || r.Err != "" {
		return false
	}
	return node.ClusterID == m.identity.ClusterID() || node.ClusterID == "" && (!node.HasState || hasOnlyTerm(r))
}

// hasOnlyTerm reports whether a node without a cluster has an empty log and only appears to have
// Raft state. Such a node learned a term because a leader contacted it while it was not a member.
// Raft contacts a removed node one last time, and the node may have been wiped by then. The check
// for recovery excludes a node that is bootstrapping a cluster of its own.
func hasOnlyTerm(r peers.Report) bool {
	return r.Recovering != "" && r.LastIndex == 0 && len(r.Voters) == 0
}

// awaitChange waits for f for at most configChangeTimeout.
func (m *Manager) awaitChange(ctx context.Context, f raft.Future) error {
	ctx, cancel := context.WithTimeout(ctx, configChangeTimeout)
	defer cancel()
	return m.raft.Await(ctx, f)
}

// runPromotionCheck runs one promotion check on a non-voter and reports whether it has now passed
// enough checks in a row.
func (m *Manager) runPromotionCheck(ctx context.Context, id string) bool {
	if !m.KeepsUp(ctx, id) {
		delete(m.passedChecks, id)
		return false
	}
	m.passedChecks[id]++
	return m.passedChecks[id] >= promotionChecks
}

// KeepsUp polls node id, and reports whether it could vote and follows the log closely.
func (m *Manager) KeepsUp(ctx context.Context, id string) bool {
	committed := m.raft.CommitIndex() // Read first, so that the poll's round trip is not taken for lag.
	r, err := m.peers.PollOne(ctx, protocol.PollRequest{}, id)
	// A node whose disk space is critical accepts no entries.
	unhealthy := err != nil || !r.CanVote() || r.Disk == disk.Critical.String()
	return !unhealthy && r.AppliedIndex > 0 && r.AppliedIndex+failover.MaxVoterLag >= committed
}
