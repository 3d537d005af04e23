// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

// The catalog of 0.2.0 and earlier has no State, and its blocks are Unclassified. Queries use it as
// it is, until the leader has listed the bucket and upgraded the catalog; see package shipper.

// AwaitsUpgrade reports whether the upload position may still lie after ranges that 0.2.0 or earlier
// has skipped.
func (s State) AwaitsUpgrade() bool { return s.Upgraded && !s.Listed }

// Mirrored reports whether queries treat the block as a copy of local samples. Besides Mirror
// blocks, this includes Unclassified ones, because 0.2.0 treated all blocks that way.
func (b Block) Mirrored() bool { return b.Mirror || b.Owner == Unclassified }

// impliedWritten stands in for the write time of the cluster's own blocks, which 0.2.0 did not
// record. A log index orders those blocks, and is lower than any time. It is 0 for other blocks.
func (b Block) impliedWritten() int64 {
	if b.Rank()&rankOwn == 0 {
		return 0
	}
	return int64(b.Index)
}
