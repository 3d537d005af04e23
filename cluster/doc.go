// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package cluster makes several processes behave as one Prometheus server. It replicates the
// entries of package fsm with hashicorp/raft, and knows nothing about the HTTP API or PromQL. The
// entry point is Node.
//
// docs/contributing/architecture.md gives an overview.
//
// # Components
//
// Node's fields are its components. Each has a constructor that names its dependencies, owns its
// goroutines, RPC handlers and counters, and lists its invariants in its package comment. None refers
// to Node, and each imports only packages in earlier rows. components.go connects them.
//
//	raftnode                         Raft, its transport, leader tasks and this node's report
//	replication                      writes, linearizable reads and staleness
//	failover, settings, maintenance  elections; cluster-wide settings; snapshots, the log and repairs
//	membership                       bootstrapping, joins, removals and clones
//
// # Files on disk
//
// <Dir>/raft holds the Raft log, the current term and vote, and the permanent ID of the node.
// <Dir>/snapshots-raft holds one directory per snapshot, with a meta.json and the files that the
// FSM hard-links into it. At startup, the state is the newest intact snapshot plus the log after
// it. Two snapshots are kept and the log reaches back to the older one, so a corrupt snapshot only
// costs a longer replay.
//
// # Subpackages
//
// The components are built on these packages:
//
//	transport      RPCs and file transfers over the cluster port, authenticated with mutual TLS
//	gossip         node IDs, and discovery of nodes and their addresses
//	peers          the member table: liveness and reports of all members, quorum and clock checks
//	protocol       the declarations of everything that nodes tell and ask each other
//	attribute      publishing and reading the values that protocol declares
//	tally          counting the votes of the voters
//	health         degraded conditions, and the fitness of a node to lead
//	raftlog        the log and the stable store on disk
//	rejoin         the safe return of a node that has lost its log or its vote
//	snapshotstore  Raft snapshots and snapshot catch-up
//	flow           batching and admission control for proposals and reads
//	disk           free disk space
//
// Package recovery implements forced recovery after a permanent loss of quorum.
//
// # Extension points
//
// Features such as consistency checks, imports, retention, scraping and rules are built on top of
// the components, and this package does not import them. They register their hooks between Open and
// Start:
//
//   - Node.Reporter publishes information about the node.
//   - Node.Health checks for a degraded condition, which may make the node unfit to lead.
//   - Node.Leadership runs code on the leader.
//   - Node.Requests.CheckEntries validates entries before they are proposed.
//   - Node.RPC and Node.Maintenance.ServeFiles serve requests from other nodes.
//
// # Workarounds for library bugs
//
// Each workaround is documented with the code that it protects and names the upstream issue. See
// the packages raftnode (raft#695, raft#696, raft#612, futures that never complete, the backoff of
// replication, the late commit index), replication (VerifyLeader), raftlog (raft#614, raft-wal's
// sealed tail) and gossip (memberlist#222). Package failover replaces a leader with a hung disk
// (raft#503).
package cluster
