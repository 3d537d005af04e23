// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package fault holds the crash points: places in the code at which a test makes the process die as by kill -9, or
// wait, to prove that what is on the disk at that moment is enough to go on.
//
// A point costs nothing in a normal build, where Point is empty. With the build tag "faults" the environment variable
// DEUCALION_FAULT arms points, as a comma-separated list of name=action:
//
//	flush-before-install=kill        die when the point is reached
//	flush-before-install=kill@3      die when it is reached for the third time
//	log-before-sync=sleep:30s@2      wait the second time
//
// Names are constants of this package, so that a test can list them and a typing error does not compile.
package fault

// Name is a crash point.
type Name string

// The crash points, in the order in which data pass them.
const (
	LogBeforeWrite      Name = "log-before-write"       // a log entry has arrived, nothing is on disk
	LogHang             Name = "log-hang"               // the same, under the eye of the log's watchdog
	LogAfterSync        Name = "log-after-sync"         // it is on disk, Raft does not know yet
	ApplyBefore         Name = "apply-before"           // a batch is committed, not applied
	ApplyAfter          Name = "apply-after"            // applied, not published
	FreezeSwapped       Name = "freeze-swapped"         // the memtable is frozen, nothing of it is flushed
	FlushBeforeInstall  Name = "flush-before-install"   // its blocks are written, not installed
	FlushAfterInstall   Name = "flush-after-install"    // they are installed, the memtable is still there
	DeleteHalf          Name = "delete-half"            // queries know of a delete, the tombstones of a block do not
	MergeBeforeInstall  Name = "merge-before-install"   // a merge or clean is written, not installed
	SnapshotLinked      Name = "snapshot-linked"        // a Raft snapshot's files are there, no manifest
	SnapshotBeforeName  Name = "snapshot-before-name"   // all is written, not renamed
	SnapshotAfterName   Name = "snapshot-after-name"    // renamed, the log is not truncated
	RestoreHalf         Name = "restore-half"           // blocks are replaced, tables not
	CatchUpFetching     Name = "catch-up-fetching"      // a file of the leader's snapshot is half here
	CatchUpFetched      Name = "catch-up-fetched"       // all files are here, nothing is assembled
	CatchUpBeforeCommit Name = "catch-up-before-commit" // assembled, Raft has not taken it
	LogAfterTruncate    Name = "log-after-truncate"     // the log before a snapshot is gone
)

// All lists the crash points.
func All() []Name {
	return []Name{
		LogBeforeWrite, LogHang, LogAfterSync, ApplyBefore, ApplyAfter, FreezeSwapped, FlushBeforeInstall, FlushAfterInstall,
		DeleteHalf, MergeBeforeInstall, SnapshotLinked, SnapshotBeforeName, SnapshotAfterName, RestoreHalf,
		CatchUpFetching, CatchUpFetched, CatchUpBeforeCommit, LogAfterTruncate,
	}
}
