// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package usersnapshot manages the snapshots that users request through the admin API.
//
// A log entry makes every node write its own copy of a snapshot to its [Dir]. A script that was
// written for one Prometheus knows only one of those copies, so the cluster records what happens to
// a snapshot as a [Mark] in the replicated key-value store, and each node's [Keeper] acts on them:
//
//   - A snapshot without a mark is never dropped.
//   - Once a node has lost its copy, the others drop theirs when they need the space.
//   - Once a snapshot is deleted through the API, or its call has failed, all nodes drop it.
//
// A node needs the space once its free space comes within about a sixteenth of the volume of
// --storage.min-free, or when a compaction, an import or a catch-up asks for it.
//
// A Keeper only drops the copies that its node has created and has had ever since. Other
// directories, such as a snapshot that someone has renamed or has unpacked from an archive, belong
// to the operator.
//
// A copy consists of hard links to the blocks, so it grows as the node drops its own links. That
// also changes the link counts, which GNU tar 1.34 and older report as changed files.
//
// The tombstones file of each block hides deleted and expired samples, and the duplicates of an
// import. Thanos ignores that file, so chunk_encoding=xor rewrites such blocks. Prometheus 3.16
// fails some queries next to a tombstone that covers part of a series, with "index out of range",
// until clean_tombstones is called on it.
package usersnapshot
