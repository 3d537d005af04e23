// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"fmt"
	"path/filepath"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
)

// DiscardIfStuck deletes an overgrown log that leaves too little space for the snapshot that would
// release it. It must be called before Raft starts.
//
// The node forgets entries that it has acknowledged. So all other voters must be healthy, a quorum of
// them must have applied the whole log, and the node does not vote until it has caught up.
func (l *Log) DiscardIfStuck(dialer raftnode.DialerConfig, clock *peers.Clock) error {
	if !l.isOvergrown() || l.disk.Free() >= l.window() {
		return nil
	}
	first, last, err := raftlog.Bounds(l.stores.Log)
	if err != nil {
		return err
	}
	addresses, _ := gossip.ReadSeen(filepath.Join(l.cfg.RaftDir, gossip.SeenFile)) // Gossip logs the error.
	members, err := pollAtStartup(l.cfg.Dir, l.cfg.ID, addresses, dialer, clock)
	if err != nil {
		return err
	}
	logger := l.logger.With("bytes", l.segments().Bytes(), "free", l.disk.Free())
	if !(snapshotstore.Shortage{Index: last}).Safe(l.cfg.ID, votersOfLeader(members)) {
		logger.Warn("The Raft log fills the disk, but is kept because the other voters cannot replace it now; " +
			"if this node does not catch up, restart it once they are healthy")
		return nil
	}
	logger.Warn("Deleting the Raft log, which fills the disk; the other voters have its entries, and this node cannot vote until it has caught up")
	if err := l.recovery.Begin("its Raft log was deleted to make space for a catch-up"); err != nil {
		return err
	}
	if err := l.stores.Log.DeleteRange(first, last); err != nil {
		return fmt.Errorf("delete the Raft log: %w", err)
	}
	l.disk.Measure()
	return nil
}

// votersOfLeader returns the voters that the leader among members names, or nil if there is none. The
// membership that this node knows is as outdated as its data.
func votersOfLeader(members map[string]peers.Status) (voters []peers.Status) {
	var leader peers.Status
	for _, m := range members {
		if m.Leader && m.Term > leader.Term {
			leader = m
		}
	}
	for _, id := range leader.Voters {
		voter, known := members[id]
		if !known {
			voter = peers.Status{ID: id, Role: peers.RoleUnreachable}
		}
		voters = append(voters, voter)
	}
	return voters
}
