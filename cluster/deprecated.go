// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/raftnet"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/lifecycle/diskbudget"
)

// Tell publishes a node attribute.
//
// Deprecated: Use PublishAttribute.
func (n *Node) Tell(name string, value func() any) { n.PublishAttribute(name, value) }

// Show adds a status field.
//
// Deprecated: Use AddStatusField.
func (n *Node) Show(name string, value func() any) { n.AddStatusField(name, value) }

// AwaitHere is the former name of [Node.AwaitLocal].
//
// Deprecated: Use AwaitLocal.
func (n *Node) AwaitHere(ctx context.Context, index uint64, task string) error {
	return n.AwaitLocal(ctx, index, task)
}

// ErrRefused is the former name of [ErrRejected].
//
// Deprecated: Use ErrRejected.
var ErrRefused = ErrRejected

// Contact is the former name of [Node.LastLeaderContact].
//
// Deprecated: Use LastLeaderContact.
func (n *Node) Contact() time.Time { return n.LastLeaderContact() }

// Duty is the former name of [LeaderTask].
//
// Deprecated: Use LeaderTask.
type Duty = LeaderTask

// AddDuty is the former name of [Node.AddLeaderTask].
//
// Deprecated: Use AddLeaderTask.
func (n *Node) AddDuty(d LeaderTask) { n.AddLeaderTask(d) }

// RunDuty is the former name of [Node.RunLeaderTask].
//
// Deprecated: Use RunLeaderTask.
func (n *Node) RunDuty(ctx context.Context, name string) { n.RunLeaderTask(ctx, name) }

// LevelReached is the former name of [Node.CheckFormatLevel].
//
// Deprecated: Use CheckFormatLevel.
func (n *Node) LevelReached(b []byte) error { return n.CheckFormatLevel(b) }

// Forgotten is the former name of [Node.IsCompacted].
//
// Deprecated: Use IsCompacted.
func (n *Node) Forgotten(index uint64) bool { return n.IsCompacted(index) }

// ReplayKnown is the former name of [Node.ReplayApplied].
//
// Deprecated: Use ReplayApplied.
func (n *Node) ReplayKnown(ctx context.Context) error { return n.ReplayApplied(ctx) }

// FetchedLately is the former name of [Node.RecentlyFetched].
//
// Deprecated: Use RecentlyFetched.
func (n *Node) FetchedLately(kind, id string) bool { return n.RecentlyFetched(kind, id) }

// ProposeHere is the former name of [Node.ProposeAsLeader].
//
// Deprecated: Use ProposeAsLeader.
func (n *Node) ProposeHere(ctx context.Context, entry []byte) (fsm.Result, error) {
	return n.ProposeAsLeader(ctx, entry)
}

// HasMajority is the former name of [Node.HasQuorum].
//
// Deprecated: Use HasQuorum.
func (n *Node) HasMajority() bool { return n.HasQuorum() }

// ServerAddr implements raft.ServerAddressProvider.
//
// Deprecated: The transport resolves addresses itself. Use Nodes to list the members' addresses.
func (n *Node) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	addr := n.network.Address(string(id))
	if addr == "" {
		return "", fmt.Errorf("the address of node %s is unknown", id)
	}
	return raftnet.Target(string(id), addr), nil
}

// Fits returns an error that wraps ErrDiskFull if the disk of the data directory does not have enough
// free space for the given number of additional bytes.
//
// Deprecated: Reserve the space in DiskBudget.
func (n *Node) Fits(_ string, bytes int64) error {
	r, err := n.DiskBudget().Reserve(diskbudget.Import, bytes)
	r.Release()
	return err
}

// DrainsScrapes returns false.
//
// Deprecated: A DiskShortage stops scrapes at once, and the nodes copy them outside the log.
func (n *Node) DrainsScrapes() bool { return false }
