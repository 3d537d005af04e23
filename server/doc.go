// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package server runs one node of a Deucalion cluster: a Prometheus server whose samples are
// replicated with Raft. The deucalion command is a thin wrapper that adds flags and signal
// handling, and sets GOMEMLIMIT, from which the limits for series, scrapes and queries follow.
//
// Run one Server per process, because the Prometheus libraries keep the tracer provider and some
// metrics in global variables. Tests that configure no tracing can run several; see [Hooks].
//
// This package only connects the components. To see how they fit together, read start.go.
//
// # The data directory
//
// A node cannot restart without these entries of --storage.tsdb.path, or loses samples:
//
//   - raft/ has the Raft log, term and vote, and the IDs of the node, the directory and the
//     cluster.
//   - snapshots-raft/ has the two newest Raft snapshots.
//   - imports/ has the imported blocks that the log refers to.
//   - island/ has the samples that were collected in island mode.
//   - remote-write/ has hard links to merged samples that are still being sent.
//   - pushed-config/ has the unpacked pushed configuration, for a restart without a quorum.
//
// These entries are rebuilt:
//
//   - live/ has the blocks in use, and objstore-cache/ the cache of the bucket.
//   - queries.active and lock are state of the process.
//   - ballast, ends.json, scrub-position, volume-size, wal-replay and work.active are small records
//     and reserves, with which a node reports crashes, resumes work, and starts safely. Their
//     history is lost with them, and losing volume-size can lower the size limit.
//
// The others exist only after certain events:
//
//   - snapshots/ has the user snapshots, which are safe to delete. The file snapshots-made names
//     those that this node has created, so that it notices their removal, and must stay.
//   - leftover/ has the blocks of an earlier process that the log and snapshots cannot replace.
//     "deucalion recover" reads them, and the node deletes them once it has caught up.
//   - *.damaged* is corrupt Raft state, and repair-times says when it was repaired. It is deleted
//     one undo window after the repair.
//   - before-recovery-* is the Raft state that "deucalion recover" has replaced.
//   - island-unmerged-* has the samples of an island that could not be merged.
//   - cloned says why the directory counts as a clone, and keeps the node from starting.
//
// The directory must be on one file system, because snapshots are hard links to the blocks.
// "promtool tsdb" cannot read this layout, but it can read a user snapshot. Its dump commands need
// an empty directory wal there.
//
// A node creates the directory with mode 0750, and removes the access of other users from an empty
// one. A directory that already has files keeps its mode, but other users lose their access to
// raft/ and snapshots-raft/, which hold pushed secrets. A node that may not change a mode starts
// anyway.
//
// # Shutdown
//
// On SIGTERM or SIGINT, a node becomes unready, and hands over the leadership and its targets. It
// keeps serving until the load balancers have stopped sending, drains its requests, and takes a
// snapshot. A second signal makes it exit immediately, except for a repeated SIGTERM in a
// Kubernetes pod. The exit code is 0 after a clean shutdown, 1 after a failure, and 2 if a flag or
// the configuration is invalid.
package server
