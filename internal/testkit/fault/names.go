// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package fault provides failpoints: places in the code where a test can kill or pause the process,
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
package fault

// Name identifies a failpoint.
type Name string

// The failpoints, in the order in which data passes them.
const (
	LogBeforeWrite     Name = "log-before-write"     // log entry received, not yet written
	LogHang            Name = "log-hang"             // the same, but covered by the log watchdog
	LogAfterSync       Name = "log-after-sync"       // log entry synced, Raft not yet notified
	ApplyBefore        Name = "apply-before"         // batch committed, not yet applied
	ApplyAfter         Name = "apply-after"          // batch applied, index not yet published
	FreezeSwapped      Name = "freeze-swapped"       // memtable frozen, not yet flushed
	FlushBeforeInstall Name = "flush-before-install" // blocks written, not yet installed
	FlushAfterInstall  Name = "flush-after-install"  // blocks installed, memtable not yet dropped
	// delete visible to queries, tombstones not yet written.
	DeleteHalf Name = "delete-half"
	// Compaction or tombstone cleanup written, not yet installed.
	MergeBeforeInstall Name = "merge-before-install"
	// snapshot files linked, manifest not yet written.
	SnapshotLinked     Name = "snapshot-linked"
	SnapshotBeforeName Name = "snapshot-before-name" // snapshot written, not yet renamed
	SnapshotAfterName  Name = "snapshot-after-name"  // snapshot renamed, log not yet truncated
	RestoreHalf        Name = "restore-half"         // blocks restored, tables not yet restored
	// File of the leader's snapshot partly downloaded.
	CatchUpFetching Name = "catch-up-fetching"
	// All files downloaded, snapshot not yet assembled.
	CatchUpFetched      Name = "catch-up-fetched"
	CatchUpBeforeCommit Name = "catch-up-before-commit" // snapshot assembled, not yet accepted by Raft
	LogAfterTruncate    Name = "log-after-truncate"     // log truncated up to a snapshot
)

// All returns all failpoints.
func All() []Name {
	return []Name{
		LogBeforeWrite, LogHang, LogAfterSync, ApplyBefore, ApplyAfter, FreezeSwapped, FlushBeforeInstall, FlushAfterInstall,
		DeleteHalf, MergeBeforeInstall, SnapshotLinked, SnapshotBeforeName, SnapshotAfterName, RestoreHalf,
		CatchUpFetching, CatchUpFetched, CatchUpBeforeCommit, LogAfterTruncate,
	}
}
