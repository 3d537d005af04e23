// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"github.com/deucaliondb/deucalion/fsm/usersnapshot"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

// newSnapshotKeeper returns the component that drops this node's copies of removed user snapshots.
func newSnapshotKeeper(c Config) *usersnapshot.Keeper {
	dir := c.FSM.UserSnapshots()
	dir.SkipUntil(func() bool {
		_, caughtUp := c.Freshness.Age()
		return caughtUp
	})
	return usersnapshot.NewKeeper(usersnapshot.KeeperConfig{
		NodeID: c.ID, Dir: dir, State: c.FSM, Writer: c.Requests, Applied: c.Log.appliedIndex,
		HasSpace: func() bool { return hasSpaceForSnapshots(c.FSM.Storage().DiskBudget(), c.MinFree) },
		Logger:   c.Logger, Registerer: c.Registerer,
	})
}

// hasSpaceForSnapshots reports whether the node can afford snapshots that nobody needs. They must
// give way before compactions are made smaller, and before the node asks the leader to remove hidden
// samples, which it does at a quarter above minFree.
func hasSpaceForSnapshots(budget *diskbudget.Budget, minFree int64) bool {
	maxBlock := budget.MaxBlockBytes()
	return maxBlock == diskbudget.Unlimited || budget.Headroom() >= maxBlock+minFree/2
}
