// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package failpoint provides failpoints: places in the code where a test can kill or pause the process,
// to verify that a node can recover from the state of its disk at that moment.
//
// In a normal build Point is empty and costs nothing. With the build tag "faults", the environment
// variable DEUCALION_FAULT enables failpoints. It is a comma-separated list of name=action:
//
//   - "flush-before-install=kill" sends SIGKILL when the failpoint is reached.
//   - "flush-before-install=kill@3" does so when it is reached for the third time.
//   - "log-after-sync=sleep:30s@2" sleeps when it is reached for the second time.
//
// The names are constants so that tests can enumerate them and typos fail to compile.
//
// CrashOn is a failpoint for one scrape, rule, query or write, which DEUCALION_DEADLY selects.
//
// Read lets the simulation count and delay the reads of blocks.
package failpoint

// Name identifies a failpoint.
type Name string

// The failpoints, in the order in which data passes them.
const (
	// LogBeforeWrite: log entry received, not yet written.
	LogBeforeWrite Name = "log-before-write"
	// LogHang: like LogBeforeWrite, but the write already counts as pending.
	LogHang Name = "log-hang"
	// LogAfterSync: log entry synced, Raft not yet notified.
	LogAfterSync Name = "log-after-sync"
	// ApplyBefore: batch committed, not yet applied.
	ApplyBefore Name = "apply-before"
	// ApplyAfter: batch applied, index not yet published.
	ApplyAfter Name = "apply-after"
	// FreezeSwapped: memtable frozen, not yet flushed.
	FreezeSwapped Name = "freeze-swapped"
	// FlushBeforeInstall: blocks written, not yet installed.
	FlushBeforeInstall Name = "flush-before-install"
	// FlushAfterInstall: blocks installed, memtable not yet dropped.
	FlushAfterInstall Name = "flush-after-install"
	// DeleteHalf: delete visible to queries, tombstones not yet written.
	DeleteHalf Name = "delete-half"
	// CompactionBeforeInstall: compaction or tombstone cleanup written, not yet installed.
	CompactionBeforeInstall Name = "merge-before-install"
	// SnapshotLinked: snapshot files linked, manifest not yet written.
	SnapshotLinked Name = "snapshot-linked"
	// SnapshotBeforeRename: snapshot written, not yet renamed.
	SnapshotBeforeRename Name = "snapshot-before-name"
	// SnapshotAfterRename: snapshot renamed, log not yet truncated.
	SnapshotAfterRename Name = "snapshot-after-name"
	// RestoreHalf: blocks restored, tables not yet restored.
	RestoreHalf Name = "restore-half"
	// CatchUpFetching: file of the leader's snapshot partly downloaded.
	CatchUpFetching Name = "catch-up-fetching"
	// CatchUpFetched: all files downloaded, snapshot not yet assembled.
	CatchUpFetched Name = "catch-up-fetched"
	// CatchUpBeforeCommit: snapshot assembled, not yet accepted by Raft.
	CatchUpBeforeCommit Name = "catch-up-before-commit"
	// LogAfterTruncate: log truncated up to a snapshot.
	LogAfterTruncate Name = "log-after-truncate"
)

// All returns all failpoints.
func All() []Name {
	return []Name{
		LogBeforeWrite, LogHang, LogAfterSync, ApplyBefore, ApplyAfter, FreezeSwapped, FlushBeforeInstall, FlushAfterInstall,
		DeleteHalf, CompactionBeforeInstall, SnapshotLinked, SnapshotBeforeRename, SnapshotAfterRename, RestoreHalf,
		CatchUpFetching, CatchUpFetched, CatchUpBeforeCommit, LogAfterTruncate,
	}
}
