// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package storage stores the samples of one node. It is a log-structured store built from parts of
// the Prometheus TSDB, with three tiers:
//
//	active  one memtable (package memtable) that receives appends
//	frozen  immutable memtables that are waiting to be flushed
//	blocks  immutable TSDB blocks, compacted in the background
//
// The package knows nothing about Raft. Its caller, package fsm, calls Append, Delete, SetCutoff,
// SetExpiry, Import and Snapshot in log order from a single goroutine, the apply goroutine. The
// caller decides which samples are stored (the logical state), and this package decides how (the
// physical layout).
//
// The layout never affects query results: two stores that received the same calls return the same
// results, regardless of their flushes, compactions and tombstone cleanups.
//
// # Durability
//
// The store's directory is not trusted after a restart. Open empties it, the blocks of the newest
// snapshot are hard-linked into it, and the log is replayed on top. Installing a block therefore
// does not have to be atomic on disk; only the output of a Snapshot has to be synced and
// checksummed. For the same reason, a delete does not touch the disk. It stays in memory until a
// snapshot writes it as tombstones or a compaction removes the samples.
//
// # Memory
//
// Memtables report their size to the node's memory policy (see budget.go). The active memtable is
// frozen at half of the allowance, and the apply goroutine stalls if it is full again before the
// flush has finished. A log of any length can therefore be applied in bounded memory. FlushBehind
// warns of a stall, so that writers can be throttled before their samples are in the log.
//
// A querier keeps its memtables and blocks after they have been replaced. If writes need that memory
// or disk space, the read that uses the querier is aborted (pinned.go).
//
// Close to the series limit, every flush causes a stall. A memtable is also frozen to free the
// memory of many series that have ended.
//
// # Corruption
//
// Each read verifies the parts of a block that it uses (see package blockfile), so corruption and I/O
// errors fail that read, and never enter a result or another block. A failed read makes its block a
// suspect (suspects.go). The scrub then compares the block's files with their checksums, and only a
// difference or an I/O error there counts as corruption. The periodic scrub verifies all blocks, and
// continues after a restart.
//
// # Format
//
// Float samples are stored in standard XOR chunks, which any Prometheus can read. Blocks that share
// their files with a migrated Prometheus are not compacted until its files are deleted
// (originals.go).
//
// # Background work
//
// Only the apply goroutine changes the logical state. The store's own goroutines only change the
// physical layout, or verify it:
//
//	flush.go       writes frozen memtables to blocks
//	tombstones.go  resolves deletes, and the duplicates in imported blocks, into tombstones
//	rewrite.go     compacts blocks and drops tombstones, within the disk budget
//	purge.go       rewrites blocks to remove the samples that a retention policy has expired
//	scrub.go       verifies the checksums of blocks
//	memtable.go    indexes the new series of the active memtable
//
// Blocks are immutable, opened once and reference counted (see package blocks). Queries, snapshots
// and compactions share the same open block, each with the deletes that applied when it started.
//
// # Locking
//
// Locks are acquired in this order:
//
//  1. Store.compactMu, held for the duration of one rewrite of blocks.
//  2. At most one of importDedup.mu, block.resolveMu and memtable.flushMu, held while a block is
//     read or written.
//  3. storeState.mu or suspects.mu, held only briefly.
//
// Code that holds storeState.mu must not do disk I/O or acquire another lock of this package. It
// may acquire the lock of the blocks.Folder. The slices and tombstones that storeState.mu guards
// are replaced or appended to, but never modified in place, so a reader can keep using its copy
// after unlocking.
package storage
