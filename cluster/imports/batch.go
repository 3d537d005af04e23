// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

const (
	// MaxBlocks limits the blocks in one archive. Commands split larger imports into batches.
	MaxBlocks = 1024
	// BatchBytes is the size up to which commands fill a batch. It bounds the disk space for staging,
	// the duration of a request, and the work that a retry repeats.
	BatchBytes = 1 << 30
)

// Batch describes an archive that is one of several parts of a larger import. Unlike a whole import,
// a batch succeeds if all its blocks are skipped.
type Batch struct {
	// SecondReplica reports that an earlier batch was deduplicated as a second HA replica.
	SecondReplica bool
	// Verified reports that the caller applies the retention itself, and compares the cluster's samples
	// with its own afterward, as a restore does. Conflicts are then refused with ErrOtherHistory. If
	// gaps are accepted, the import does not look for conflicts, which can take a read of the bucket.
	Verified bool
}
