// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package disk monitors free disk space, and decides when a node must stop writing and when it
// frees space:
//
//	disk.go      measures the free space
//	reserve.go   selects the log entries that a low disk still accepts
//	reclaim*.go  frees replaced blocks that snapshots and imports still link
//
// Other packages keep the disk from filling up, or end a shortage:
//
//	storage/diskbudget                 grants free space to compactions, imports and catch-ups
//	cluster/disk/blockspace            computes how much space the blocks may take
//	cluster/maintenance/diskusage*.go  lists what occupies the disk, for operators
//	cluster/snapshotstore/leftover.go  keeps an earlier process's files until they are replaced
//	cluster/snapshotstore/rebuild*.go  deletes an outdated state to make space for a catch-up
//	cluster/retention                  drops old samples on all nodes
//
// # A low disk
//
// A disk is low below --storage.min-free, and recovers at 10% above that value. A low node does not
// compact, and takes only the user snapshots that are requested through it.
//
// A low node keeps replicating, so that the cluster still tolerates a failure. At half of
// --storage.min-free, the disk is Critical, and the node stops replicating. It catches up from a
// snapshot once a shorter retention or a cleanup has made the leader's data smaller.
//
// # No free space
//
// A node needs some free space before it can free more: expired blocks are freed by a Raft
// snapshot, a tombstone cleanup writes a new copy of each affected block, and an upload builds its
// block on the disk. On a completely full disk, it can only free the parts of the Raft log that it
// can spare. A node that starts with a disk full of log deletes that log if the others can replace it.
//
// Inodes cannot be reserved. If another program takes the very last one, the node exits when its
// Raft log needs a new file, and starts again once an inode is free.
//
// A node keeps a small reserve for a restart. If another program takes that space too, the node
// cannot start on XFS, or on a copy-on-write file system such as btrfs. On the latter, a write to
// the Raft log can also hang until there is space, and queries then need local consistency.
package disk
