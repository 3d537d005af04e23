// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"net"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

// Snapshot takes a Raft snapshot now.
func (n *Node) Snapshot(ctx context.Context) error { return n.Maintenance.Snapshot(ctx) }

// LeaseNewestSnapshot keeps the files of the newest snapshot in place, as a download by a peer does.
func (n *Node) LeaseNewestSnapshot() (release func() error, _ error) {
	set, err := n.snapshots.Files().Open(n.snapshots.NewestID())
	return set.Release, err
}

// Crash stops the node as kill -9 would: without a leadership transfer, a snapshot or a gossip
// leave.
func (n *Node) Crash() {
	n.Life.RejectRequests()
	n.Life.StopGoroutines()
	_ = n.stopRaft(context.Background())
	_ = n.closeResources(0)
	n.stopOnce.Do(func() {})
}

// Offer submits an empty entry directly to Raft and waits for the result.
func (n *Node) Offer(ctx context.Context) error {
	return n.raft.Await(ctx, n.raft.Get().Apply(entry.EncodeNoop(), 0))
}

// ProposeUnchecked commits an entry without the leader's check that it can be applied.
func (n *Node) ProposeUnchecked(ctx context.Context, data []byte) (fsm.Result, error) {
	f := n.raft.Get().Apply(data, 0)
	if err := n.raft.Await(ctx, f); err != nil {
		return fsm.Result{}, err
	}
	if err, ok := f.Response().(error); ok {
		return fsm.Result{}, err
	}
	return f.Response().(fsm.Result), nil
}

// Candidacy returns what the node tells its peers about its part in elections.
func (n *Node) Candidacy() protocol.Candidacy {
	return n.Reporter.Report(protocol.PollRequest{}).Candidacy
}

// ClusterID returns the ID of the node's cluster.
func (n *Node) ClusterID() string { return n.identity.ClusterID() }

// HoldTransfer makes the node behave as if a leadership transfer were in progress.
func (n *Node) HoldTransfer(on bool) {
	if on {
		n.raft.BeginTransfer()
	} else {
		n.raft.EndTransfer()
	}
}

// ListenAddress returns the address that the node listens on, which may not be the advertised one.
func (n *Node) ListenAddress() string { return n.network.Listener().Addr().String() }

// CatchUp returns the progress of the node's snapshot catch-up, or nil if none is running.
func (n *Node) CatchUp() *protocol.CatchUpProgress { return n.Maintenance.CatchUp() }

// LeadingTerm returns the current term and whether the node is its leader.
func (n *Node) LeadingTerm() (term uint64, ok bool) { return n.raft.LeadingTerm() }

// Reserve sends the node a bootstrap reservation on behalf of node from.
func (n *Node) Reserve(from string, group []string, form bool) error {
	_, err := protocol.ReserveCall.Do(context.Background(), n.RPC, n.id, protocol.Reservation{For: from, Expect: len(group), Group: group, Form: form})
	return err
}

// DiskSpare reports whether the node sees enough free disk space on a majority of the nodes.
func (n *Node) DiskSpare() bool { return n.Disk.QuorumHasSpace() }

// CaughtUp reports whether node id would pass a promotion check now.
func (n *Node) CaughtUp(ctx context.Context, id string) bool { return n.Membership.KeepsUp(ctx, id) }

// ConfiguredAddress returns the address that the node would use for node id without gossip.
func (n *Node) ConfiguredAddress(id string) string { return n.network.ConfiguredAddress(id) }

// Campaign makes the node start an election now.
func (n *Node) Campaign() bool { return n.raft.Transport().Campaign(n.Life.Context()) }

// SetLoopback makes the node appear to have the loopback interface with the given ID.
func (c *Config) SetLoopback(id string) { c.loopback = id }

// SetInterfaceIPs replaces the function that lists the addresses of the machine.
func (c *Config) SetInterfaceIPs(list func() []net.IP) { c.interfaceIPs = list }

// ScaleDownTrailingLog leaves TrailingLogBytes unset, but makes any log exceed its default size.
func (c *Config) ScaleDownTrailingLog() {
	c.TrailingLogBytes, c.Hooks.DefaultTrailingLogBytes = 0, 1
}

// ScaleDownUnshippedLog makes any backlog exceed the default of UnshippedLogBytes.
func (c *Config) ScaleDownUnshippedLog() { c.defaultUnshippedLogBytes = 1 }

// SnapshotContext returns the context with which Raft's snapshots are written.
func (n *Node) SnapshotContext() context.Context { return n.Machine.Persisting }

// DiskBudget returns the budget in which operations on this node reserve disk space.
func (n *Node) DiskBudget() *diskbudget.Budget { return n.fsm.Storage().DiskBudget() }
