// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"context"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

// ConfirmRebuild cancels a requested rebuild unless the other voters can still replace the data.
func ConfirmRebuild(dir string, grounds snapshotstore.RebuildGrounds, dialer raftnode.DialerConfig, clock *peers.Clock, logger *slog.Logger) error {
	if len(grounds.Voters) == 0 {
		return snapshotstore.CancelRebuild(dir)
	}
	voters, err := pollAtStartup(dir, grounds.Self, grounds.Voters, dialer, clock)
	if err != nil {
		return err
	}
	stillSafe := snapshotstore.Shortage{Index: grounds.Index}.Safe(grounds.Self, slices.Collect(maps.Values(voters)))
	if stillSafe {
		return nil
	}
	logger.Warn("Keeping this node's outdated data, because not all other voters are known to be healthy")
	return snapshotstore.CancelRebuild(dir)
}

// pollAtStartup returns the status of the nodes with the given addresses, before this node listens. Both
// maps are keyed by ID.
func pollAtStartup(dir, self string, addresses map[string]string, dialer raftnode.DialerConfig, clock *peers.Clock) (map[string]peers.Status, error) {
	clusterID := gossip.ClusterID(filepath.Join(dir, "raft"))
	calls, release, err := raftnode.OpenDialer(dialer, transport.Identity{
		Node: self, Cluster: func() string { return clusterID }, Address: func(id string) string { return addresses[id] },
	})
	if err != nil {
		return nil, err
	}
	defer release()
	table := peers.NewTable(calls, clock)
	nodes := map[string]peers.Status{}
	for id := range addresses {
		node := peers.Status{ID: id}
		if id != self {
			node.Report, err = table.PollOne(context.Background(), protocol.PollRequest{All: true}, id)
			if err != nil {
				node.Role = peers.RoleUnreachable
			}
		}
		nodes[id] = node
	}
	return nodes, nil
}
