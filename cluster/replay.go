// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import "context"

// AllApplied reports whether this node has applied its whole log, which means that the log holds no
// entry that may or may not be committed later. It is false while the node recovers its Raft state,
// because a quarantined log may hold such entries.
func (n *Node) AllApplied() bool { return !n.recovery.Active() && n.Log.AllApplied() }

// ReplayApplied applies the entries that this node had applied before its restart. Raft does not
// replay them without a quorum, because the log alone does not show how far it is committed.
func (n *Node) ReplayApplied(ctx context.Context) error {
	last, err := n.log.Stores().Log.LastIndex()
	if err != nil {
		return err
	}
	return n.Machine.Replay(ctx, n.log.Stores().Log, min(n.log.Stores().PreviousAppliedIndex(), last))
}
