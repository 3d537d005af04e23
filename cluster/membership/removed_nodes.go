// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package membership

import (
	"cmp"
	"context"
	"slices"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// The leader adds every node of its cluster that it finds in gossip. The nodes that an operator has
// removed are the exception. They are recorded in the replicated state rather than on their own
// disks, because a node is often down when it is removed.

// maxRemovedNodes bounds the records. The oldest ones are dropped.
const maxRemovedNodes = 1000

// recordRemoval keeps node id out of the cluster. It precedes the configuration change, so that no
// later leader sees the change without the record. The caller must hold changeMu.
func (m *Manager) recordRemoval(ctx context.Context, id string) error {
	var changes kv.Changes
	records := kv.RemovedNodes.List(m.fsm)
	if len(records) >= maxRemovedNodes {
		oldest := slices.MinFunc(records, func(a, b kv.Item[uint64]) int { return cmp.Compare(a.Value, b.Value) })
		kv.RemovedNodes.Delete(&changes, oldest.ID)
	}
	kv.RemovedNodes.Set(&changes, id, m.raft.CommitIndex())
	return m.putChanges(ctx, changes)
}

// wasRemoved reports whether node id has a record.
func (m *Manager) wasRemoved(id string) bool {
	_, found, _ := kv.RemovedNodes.Get(m.fsm, id)
	return found
}

// forgetRemoval lets node id join again with its data.
func (m *Manager) forgetRemoval(ctx context.Context, id string) error {
	var changes kv.Changes
	kv.RemovedNodes.Delete(&changes, id)
	return m.putChanges(ctx, changes)
}

func (m *Manager) putChanges(ctx context.Context, changes kv.Changes) error {
	data, err := fsm.EncodePut(kv.Unfenced, changes)
	if err != nil {
		return err
	}
	// This bypasses the admission of proposals, like the configuration change that it belongs to.
	return m.awaitChange(ctx, m.raft.Get().Apply(data, configChangeTimeout))
}

// reviewRemoved handles a removed node that is running. An empty one is a new node with the same ID,
// and may join. Any other is told of its removal, which it has missed or has forgotten in a restart.
func (m *Manager) reviewRemoved(ctx context.Context, node gossip.Member) error {
	r, err := m.peers.PollOne(ctx, protocol.PollRequest{}, node.ID)
	isActive := err == nil && r.Err == ""
	switch {
	case !isActive:
	case r.LastIndex == 0:
		return m.forgetRemoval(ctx, node.ID)
	default:
		m.logger.Warn("A removed node is running, and is not added again; stop it, or restart it with an empty data directory",
			"id", node.ID, "address", node.Address)
		m.notifyRemoved(ctx, node.ID, protocol.RemovalNotice{Removal: protocol.Removal{Voters: m.raft.Voters()}, Permanent: true})
	}
	return nil
}
