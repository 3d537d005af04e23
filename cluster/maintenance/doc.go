// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package maintenance keeps this node's Raft log and snapshots small and intact, reports what
// occupies its disk (diskusage*.go), and decides whether it may restart on request (restart*.go).
//
// Log opens and verifies the Raft log, and decides how far it may be truncated. Manager takes and
// fetches snapshots, frees pinned blocks, erases deleted series, reports the disk usage, and restarts
// the node for a repair. The Manager's decisions concern only this node's disk. A block is pinned
// if it has been replaced or has expired, and only a snapshot or an import still keeps it on disk.
//
// Invariants:
//
//   - The log reaches back to the oldest retained snapshot, because Log.keepLogFrom limits every
//     compaction of the log. Package raftlog makes exceptions for conflicting and for corrupt
//     entries, and Log.DiscardIfStuck for a log that fills the disk.
//   - While the disk has space, the log also covers an hour of a member's absence, and the download of
//     a snapshot. For a member that is down, any reservation of disk space, an erasure and the
//     removal of an import override that.
//   - The replay of a backlog needs no more disk space than the normal log; see logLimiter.
//   - Nothing is released early, for disk space or for an erasure, while the FSM has failed or has
//     found corruption, because it may be the only intact copy. Regular snapshots continue until
//     the FSM fails.
//   - Freeing space for a full disk needs no quorum and no new log entry, because full disks may
//     prevent both. An erasure needs both, and Log.DiscardIfStuck needs a quorum.
//   - The files of an import are deleted only after the log can no longer send its entry.
//   - Corrupt Raft state is moved aside only if other nodes have a copy, and the node then does not
//     vote until it has caught up.
//   - One node at a time restarts for a repair.
//
// A catch-up downloads more than the node has missed in two cases. If the leader has compacted new
// samples and old ones into one block, that block is fetched whole. If the node has missed more
// than 1,024 deletes or 1 MiB of their selectors, it cannot bring its own blocks up to date, and
// downloads all. If the log after the snapshot outgrows the snapshot or the free disk space, the
// node also fetches the difference to a newer snapshot.
//
// A node that has downloaded all blocks then checks only the last hour against its peers, because
// the checksums prove that it has an exact copy. Package cluster/consistency runs that check.
//
// Pinned blocks are freed if the disk is low, or if they reach a tenth of the live blocks. If a
// disk is low only because of pinned blocks or running rewrites, retention waits for up to
// maxReclaimWait before it deletes hidden samples, or samples that are not uploaded yet.
//
// If a file of the leader's snapshot is corrupt, the leader takes a new snapshot, or hands over if
// the file belongs to one of its blocks. The node that catches up keeps the intact blocks, and asks
// the next leader only for the missing time range.
//
// A file that cannot be opened, as for lack of permissions or file descriptors, may be intact, so
// it is never moved or deleted. A failed write to the Raft log stops the node, and so does an I/O
// error on a write of a block or snapshot. A write that hangs only makes the node unready.
package maintenance
