// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/transport"
)

// Voters returns the IDs of the servers that are voters.
func Voters(servers []raft.Server) (ids []string) {
	for _, s := range servers {
		if s.Suffrage == raft.Voter {
			ids = append(ids, string(s.ID))
		}
	}
	return ids
}

// TransportView provides the local node's knowledge of its cluster. It is usable before Raft has
// started.
type TransportView struct {
	Cluster func() string        // Returns the cluster ID, or "" if unknown.
	Term    func() uint64        // Returns the current term once Raft has started.
	Servers func() []raft.Server // Returns the latest Raft configuration.
}

// check rejects RPCs from outside the cluster, because Raft itself accepts entries from any sender
// with a higher term. Such RPCs arrive when data directories are swapped between clusters, or when
// this node reuses the ID and address of another cluster's node.
//
// A sender is accepted if it has the right cluster ID, even if it is not in the local
// configuration, because it may have been added while this node was down. A sender without a
// cluster ID is accepted only if it is a member, because members of a new cluster may not know the
// ID yet.
func (v TransportView) check(command any) error {
	c, ok := command.(raft.WithRPCHeader)
	if !ok {
		return fmt.Errorf("%w: %T", transport.ErrWrongNode, command)
	}
	h := c.GetRPCHeader()
	_, theirs, _ := bytes.Cut(h.Addr, []byte(clusterIDSeparator))
	if err := transport.SameCluster(string(theirs), v.Cluster()); err != nil {
		return err
	}
	servers := v.Servers()
	if len(theirs) == 0 && len(servers) > 0 &&
		!slices.ContainsFunc(servers, func(s raft.Server) bool { return string(s.ID) == string(h.ID) }) {
		return fmt.Errorf("%w: node %q sent no cluster ID and is not a member of this cluster", transport.ErrWrongNode, h.ID)
	}
	return nil
}

// TransportView.check rejects any request without a header.
var (
	_ raft.WithRPCHeader = (*raft.AppendEntriesRequest)(nil)
	_ raft.WithRPCHeader = (*raft.InstallSnapshotRequest)(nil)
	_ raft.WithRPCHeader = (*raft.RequestPreVoteRequest)(nil)
	_ raft.WithRPCHeader = (*raft.RequestVoteRequest)(nil)
	_ raft.WithRPCHeader = (*raft.TimeoutNowRequest)(nil)
)
