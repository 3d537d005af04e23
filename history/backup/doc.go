// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package backup copies the data of a cluster to object storage or a directory, and restores it.
//
// Several clusters may share a repository. All its objects are below backup/:
//
//	<name>.json            the manifest of a backup: its cluster, blocks, exemplars and rules
//	<ULID>/...             a block of two hours or two days, in the layout of package bucket
//	<name>.<n>.unfinished  the finished blocks of a running or interrupted backup (unfinished.go)
//	<name>.running         the blocks that a running backup uses (lease.go)
//	<name>.pruning         present while blocks are being removed (lease.go)
//	<name>.garbage         the blocks of a removed or abandoned backup (prune.go)
//
// The ULID of a block is a hash of its index and chunks, so backups share unchanged blocks, and
// every block can be checked for corruption.
//
// Queries never read a backup. The long-term storage that they read is maintained by package
// shipper.
//
// # Taking a backup
//
// A backup has one block for every two hours with samples. A node exports one block at a time, so
// concurrent backups take turns. Each new block is read back after its upload. Of the blocks that
// it shares with earlier backups, a backup checks the sizes, and reads each once in verifyPeriod
// (reuse.go). Verify marks a corrupt block, so that the next backup repairs it out of turn.
//
// An unfinished backup is not listed and cannot be restored. The next run, on any machine, repeats
// at most one of its blocks, and the time ranges that have changed. If nothing continues it for a
// week, the next backup to the repository removes its blocks (unfinished.go). An interrupted Verify
// also continues for a week, given the same temporary directory.
//
// A self-contained backup also exports long-term storage through the node, with deletes applied and
// HA pairs deduplicated. It exports only the time ranges that have changed (self_contained.go). While
// that copy is slow or fails, preliminary backups protect the samples of the nodes (preliminary.go).
//
// If the cluster knows that it lacks samples, a backup stores the others, and fails (incomplete.go).
//
// Only a missing object, a wrong size or checksum, or EIO counts as corruption (retry.go). Any other
// failure of a download fails the backup. A repair deletes nothing that a restore needs: it marks the
// block, and replaces each corrupt object with a copy that has the recorded hash.
//
// # Pruning
//
// Prune spares the last backup before a loss of samples for one undo window, counted from the next
// backup (holds.go). Neither reverting the change nor a tombstone cleanup shortens that time. These
// events count as a loss:
//
//   - A sample disappears before its retention ends, or is deleted in the bucket.
//   - An ordinary backup follows a self-contained one.
//   - A retention time or the retention policy is shortened.
//   - The size limit is lowered in a cluster without a bucket.
//
// A scheduled backup whose pruning fails still counts as successful, and sets
// deucalion_backup_pruning_failed.
//
// # Restoring
//
// A restore imports the blocks in batches, oldest first, and compares them with the cluster. The
// cluster refuses a batch that contradicts its samples. After such a batch, a corrupt block or a batch
// that keeps failing, the restore imports the other blocks and then fails. It waits for stallLimit if
// the cluster or a bucket stops responding (units.go).
//
// A restore applies the deletes after the backup to all samples and exemplars. It collects those
// deletes once, before the first batch (later_deletes.go).
//
// A repeated restore skips the blocks whose digests match those of the cluster, without downloading
// them. The manifest has no digests of the blocks from long-term storage, so those are kept in the
// temporary directory. Without them, such blocks are downloaded and imported again (resume.go).
//
// A restore needs only a quorum. Samples that go to the target's bucket are checked only through
// the node that the command calls. Stored rule groups are restored last, and a backup has only
// their latest version, so --until does not apply to them.
//
// A restore from a bucket alone has no list of the expected blocks. It warns of gaps of an hour or
// more, but cannot detect the loss of the first block, the last block, or one that overlaps
// another.
package backup
