// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package raftnode is this process as a member of a Raft group. The other components of cluster.Node
// are built on it.
//
// It owns the Raft instance (Raft), the cluster port and the member table (Network), the goroutines
// and the reasons to stop (Lifecycle), calls to the leader (LeaderClient), the work that runs on the
// leader (Leadership), the log format levels (Levels), and the report that other members poll
// (Reporter). It knows none of the components above it. They add their tasks, attributes and parts of
// the report between its constructors and its Start methods.
//
// The adapters for hashicorp/raft are here too: its transport (transport*.go) and its FSM
// (machine.go).
//
// Invariants:
//
//   - Every background loop of the components is started with Lifecycle.Go, so that a shutdown
//     waits for it.
//   - A request for the leader is forwarded at most once. The receiver fails with ErrNotLeader, and
//     the sender retries.
//   - Leader tasks start only after an entry of the current term has been applied and the cluster
//     has an ID. They are canceled, and have returned, before those of the next term start.
//   - Raft abandons its futures when it stops, so other packages wait for one only with Raft.Await
//     or Raft.Result. The future of Raft.Shutdown is the exception.
//   - An error keeps its identity across an RPC only if wireErrors lists it. Those names are a
//     released format.
package raftnode
