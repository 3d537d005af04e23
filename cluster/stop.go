// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/raftnode"
)

// Timeouts for the steps of a graceful shutdown. If a step times out, the shutdown continues with
// the next one.
const (
	finalSnapshotTimeout = 30 * time.Second
	// raftShutdownGrace is added to the transport's timeout, because Raft cannot stop while an RPC to
	// an unresponsive peer is in flight.
	raftShutdownGrace  = 5 * time.Second
	gossipLeaveTimeout = 2 * time.Second
)

// StopServing makes Ready return an error, so that load balancers drain this node. Everything else
// keeps running.
func (n *Node) StopServing() {
	isNew := n.Life.Drain()
	if isNew && n.network.Gossip() != nil {
		n.peers.Publish() // Otherwise the peers could take the exit for a crash.
	}
}

// Shutdown stops the node gracefully and waits for all its goroutines. It marks the node as not
// ready, transfers the leadership, rejects new proposals and takes a Raft snapshot, so that the
// next start has nothing to replay. It then stops Raft, gossip and the network, and closes the log.
// The FSM is interrupted, so the caller can only read and close it afterwards.
//
// Canceling ctx shortens the waits, but the node is stopped in any case. Later calls return the
// result of the first one.
func (n *Node) Shutdown(ctx context.Context) error {
	n.stopOnce.Do(func() { n.stopErr = n.shutdown(ctx) })
	return n.stopErr
}

func (n *Node) shutdown(ctx context.Context) error {
	n.StopServing()
	if n.raft.Get() == nil { // Start was not called.
		return n.abort()
	}
	n.Failover.HandOver(ctx)
	n.Life.RejectRequests()
	n.Life.StopGoroutines()
	n.takeFinalSnapshot(ctx)
	err := n.stopRaft(ctx)
	leaveTimeout := gossipLeaveTimeout
	if ctx.Err() != nil {
		leaveTimeout = 0
	}
	err = errors.Join(err, n.closeResources(leaveTimeout))
	n.logger.Info("Cluster node stopped")
	return err
}

func (n *Node) takeFinalSnapshot(ctx context.Context) {
	// Another node that is shutting down may just have made this node the leader. It must not stay
	// the leader during a snapshot: it accepts no more writes, and the others do not hold an
	// election until its Raft has stopped.
	n.Failover.HandOver(ctx)
	if n.Roster.IsLeader() && len(n.Roster.Voters()) > 1 {
		n.logger.Warn("Skipping the snapshot before shutdown because this node is still the leader; the next start will replay the log")
		return
	}
	if !n.fsm.Settings().CanServe() {
		return // The release that wrote the data may have to open it again.
	}
	ctx, cancel := context.WithTimeout(ctx, finalSnapshotTimeout)
	defer cancel()
	index, _ := n.snapshots.Newest()
	if n.appliedIndex() <= index || n.fsm.Err() != nil || n.Life.Removal() != nil {
		return
	}
	err := n.Maintenance.Snapshot(ctx)
	if err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		n.logger.Warn("Snapshot before shutdown failed; the next start will replay the log", "err", err)
	}
}

// stopRaft shuts Raft down. The wait has a timeout, because a hung disk must not keep the process
// alive.
func (n *Node) stopRaft(ctx context.Context) error {
	// Raft waits for the running snapshot and for Apply, and both may be waiting for a long flush.
	n.cancelPersist()
	n.fsm.Interrupt()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), raftnode.RPCTimeout(n.cfg.ElectionTimeout)+raftShutdownGrace)
	defer cancel()
	defer n.raft.MarkStopped()
	if err := n.raft.Await(ctx, n.raft.Shutdown()); err != nil {
		return fmt.Errorf("raft did not stop: %w", err)
	}
	return nil
}

// abort releases the resources of a node that has not started, or whose Open or Start failed.
func (n *Node) abort() error {
	n.Life.RejectRequests()
	n.Life.StopGoroutines()
	n.cancelPersist()
	if n.raft.Get() != nil {
		_ = n.raft.Shutdown().Error()
	}
	n.raft.MarkStopped()
	return n.closeResources(0)
}

// closeResources closes the network and the log, as far as they were opened. Gossip spends at most
// leaveTimeout announcing that this node is leaving.
func (n *Node) closeResources(leaveTimeout time.Duration) error {
	var errs []error
	if n.network != nil { // The components are created right after it.
		errs = append(errs, n.network.Close(leaveTimeout))
		n.Maintenance.Close()
		n.Requests.Wait()
	}
	if n.log != nil {
		errs = append(errs, n.log.Stores().Close())
	}
	return errors.Join(errs...)
}
