// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package membership decides which nodes belong to the cluster.
//
// Preflight checks, before the node opens its port, that its flags and its data directory fit the
// cluster. Manager discovers the other nodes, forms a new cluster, adds, promotes and removes members,
// and stops a node that turns out to be a clone (clone*.go).
//
// Invariants:
//
//   - A node that has ever had Raft state never bootstraps a cluster, and a new node grants one
//     bootstrap reservation at a time.
//   - The leader makes one configuration change at a time, so that its safety checks still hold when
//     the change is applied.
//   - A node joins an existing cluster as a non-voter, and is promoted only after it has caught up.
//   - Silence never removes a member. Only an operator or the orchestrator does.
//   - A removal leaves a quorum of voters that can vote. An operator's removal is recorded before the
//     configuration changes, so that no later leader adds the node again.
//
// A node without peers forms a single-node cluster at once. One whose only peer is itself first
// waits for an existing cluster to contact it (bootstrap_alone.go).
//
// After a forced recovery, old members that learn of the recovered cluster start no election. If
// they have already elected a leader, they keep running as a separate cluster until they are
// stopped.
package membership
