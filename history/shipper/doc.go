// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package shipper maintains a cluster's long-term storage in an object storage bucket. The leader
// runs the following tasks and records their results in the catalog (see bucket.Catalog). Each task
// fails and retries independently.
//
//   - changes.go turns deletes into masks, and imports into ranges to upload.
//   - record.go writes the owner record, which detects a second writer and a wrong bucket.
//   - reconcile.go compares the catalog with the bucket.
//   - upload.go uploads local samples, two hours at a time.
//   - verify.go verifies blocks that are suspected to be corrupt.
//   - match.go finds the blocks that have samples matching a delete.
//   - expire.go finds the blocks that have series which the retention policy has expired.
//   - compact.go compacts the cluster's own blocks, and rewrites blocks to remove such samples.
//     plan.go chooses the blocks, and rewrite.go replaces them.
//   - dispose.go marks and deletes blocks. No other code does.
//
// The cluster reads every block that has its external labels, but changes only the blocks that it
// wrote or that an operator has adopted; see bucket.Block.Writable. After a change of the labels,
// the blocks that it read before are either still read, or reported as gaps (relabel.go, gaps.go).
//
// Any node may upload imported samples that are older than the local retention (upload_old.go).
// Package store queries the blocks, package bucket defines their layout, and package backup makes
// copies of a cluster that queries do not read.
//
// The leader uploads each two-hour range one hour after its end, or after the out-of-order window
// if that is longer. It checks the sizes of the objects at least once an hour. A block with a
// no-compact-mark.json is never rewritten, but it still expires. Adopted blocks are never compacted
// together. An import uploads only the samples that the bucket lacks, so it cannot correct the
// values of an earlier one.
//
// A block in an archive tier cannot be read, rewritten or deleted. An unreadable meta.json adds a
// warning to queries, because its block may hold the cluster's samples. So another cluster whose
// blocks are archived needs a prefix of its own.
//
// A context parameter named term is canceled when this node loses leadership, and carries the
// fencing term for writes to the catalog.
//
// # Compaction
//
// Once two days are uploaded, the leader compacts their blocks. Adopted blocks may span more, so a
// retention policy rewrites them later. The leader builds each new block on its local disk, so a
// block is limited to a sixteenth of that disk. If the disk budget is short, it builds blocks for
// smaller time ranges.
//
// Uploads and deletions take precedence over compaction, and wait for at most one block. A new
// leader repeats only the block that was interrupted. Uploads continue below --storage.min-free,
// because samples must be uploaded before retention can free their space.
//
// If several blocks have a sample of a series at the same timestamp, queries return the sample from
// the first of these. Adoption, compaction and restores preserve the order; see
// bucket.ComparePrecedence.
//
//  1. Blocks of other programs, by the creation time in their ULID.
//  2. Uploads of other clusters, and then of this cluster, in the order in which they were written.
//  3. Imports that went straight to the bucket, in the same order.
//
// # Deletion
//
// The leader first marks a block with a reason. It then waits for the deletion delay, which is the
// length of the undo window and at least 48 hours, and deletes the block only if the reason still
// holds:
//
//   - superseded: A verified replacement exists. The mark is revoked if the replacement turns out
//     to be unreadable.
//   - deleted: Deletes and the retention policy cover every sample. The mark is never revoked.
//   - expired: The block is past the retention of a majority of the voters, and past every
//     retention that was in effect during the undo window. The mark is revoked if the retention is
//     raised.
//
// A delete of a long-lived series rewrites every block, which takes weeks for tens of terabytes.
// Thanos Store serves the deleted samples until its --ignore-deletion-marks-delay has passed.
//
// A block is disputed if it is marked for deletion, but has samples that no other block has. The
// cluster cannot tell whether a delete explains such a mark if another cluster set it, or if there
// were more than 1,024 deletes.
//
// # The owner record
//
// The leader keeps its log position and the cluster's deletes in the object "deucalion/<hash of the
// labels>-<first cluster ID>.json". This record serves three purposes:
//
//   - It detects a wrong bucket or an unmounted directory. The leader uploads only if a majority of
//     the nodes finds the record.
//   - It detects a clone or a disk rollback. If the record has a log position that the leader does
//     not know, compaction and deletion pause for an hour.
//   - It keeps deleted samples deleted. A replacement cluster with the same external labels
//     inherits the deletes. It ignores those of a trial cluster, which is one that ran beside
//     another cluster and ended first.
//
// A copy of a cluster that "deucalion recover --clone" has recovered treats the original's blocks
// as foreign. It uploads nothing until it has other external labels or another bucket, or has
// adopted the blocks. Without --clone, the copy takes over the blocks, as the survivor of a quorum
// loss must. If both then run, both pause compaction and deletion. A copy that runs while the
// original is down takes its place, and the original has one deletion delay to take back the blocks
// that the copy rewrote.
//
// The record is written after each delete, so it can lack the last deletes of a lost cluster. A
// restore adds them from the backup.
//
// A delete also hides samples in foreign blocks that arrive later, until the cluster forgets it.
//
// After a tombstone cleanup, the leader drops a delete from the catalog and the record once no
// block in the bucket needs it, and no earlier than the length of the undo window after the delete.
// The nodes then replace their snapshots and logs again. Blocks that are copied into the bucket
// after that keep their samples. The selector of a delete stays while a block in its time range is
// unreadable, not adopted, or left out because of its labels. It also stays in the records of
// earlier clusters and earlier labels, and in a cluster that has inherited it.
//
// # Requests
//
// By their intervals, the periodic checks make about 20,000 requests a day for a cluster of three
// nodes, 288 for each block within the local retention, and 48 for each older block. Half of those
// for a block are listings, and a block needs one more listing per check for each 64 GiB. A new
// leader and "deucalion bucket ls" also read the meta.json of each block. Verification and
// compaction download about three bytes for each new byte.
package shipper
