// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"path/filepath"

	"github.com/deucaliondb/deucalion/cluster/identity"
	"github.com/deucaliondb/deucalion/cluster/internal/disk/rebuild"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/wire"
)

// CheckRebuild must be called before snapshots.Open, which deletes the data of a node that has exited
// because its outdated data left no space for a catch-up. It asks the other voters again, and cancels
// the deletion unless they can still replace the data. The node then tries again when they can.
func CheckRebuild(cfg Config) error {
	grounds, requested, err := rebuild.Requested(cfg.Dir)
	if err != nil || !requested {
		return err
	}
	cfg, err = cfg.withDefaults()
	if err != nil {
		return err
	}
	if len(grounds.Voters) == 0 {
		return rebuild.Cancel(cfg.Dir)
	}
	clusterID := identity.Cluster(filepath.Join(cfg.Dir, "raft"))
	calls, release, err := openDialer(cfg, wire.Identity{
		Node: grounds.Self, Cluster: func() string { return clusterID }, Address: func(id string) string { return grounds.Voters[id] },
	})
	if err != nil {
		return err
	}
	defer release()
	table := peers.NewTable(calls, peers.NewClock(cfg.Now))
	var voters []peers.Status
	for id := range grounds.Voters {
		voter := peers.Status{ID: id}
		if id != grounds.Self {
			voter.Report, err = table.PollOne(context.Background(), peers.PollRequest{All: true}, id)
			if err != nil {
				voter.Role = peers.RoleUnreachable
			}
		}
		voters = append(voters, voter)
	}
	stillSafe := rebuild.Shortage{Index: grounds.Index}.Safe(grounds.Self, voters)
	if stillSafe {
		return nil
	}
	cfg.Logger.Warn("Keeping this node's outdated data, because not all other voters are known to be healthy")
	return rebuild.Cancel(cfg.Dir)
}
