// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package upkeep

import (
	"context"
	"log/slog"
	"path/filepath"

	"github.com/deucaliondb/deucalion/cluster/identity"
	"github.com/deucaliondb/deucalion/cluster/internal/disk/rebuild"
	"github.com/deucaliondb/deucalion/cluster/internal/raftnode"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/wire"
)

// ConfirmRebuild cancels a requested rebuild unless the other voters can still replace the data.
func ConfirmRebuild(dir string, grounds rebuild.Grounds, dialer raftnode.DialerConfig, clock *peers.Clock, logger *slog.Logger) error {
	if len(grounds.Voters) == 0 {
		return rebuild.Cancel(dir)
	}
	clusterID := identity.Cluster(filepath.Join(dir, "raft"))
	calls, release, err := raftnode.OpenDialer(dialer, wire.Identity{
		Node: grounds.Self, Cluster: func() string { return clusterID }, Address: func(id string) string { return grounds.Voters[id] },
	})
	if err != nil {
		return err
	}
	defer release()
	table := peers.NewTable(calls, clock)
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
	logger.Warn("Keeping this node's outdated data, because not all other voters are known to be healthy")
	return rebuild.Cancel(dir)
}
