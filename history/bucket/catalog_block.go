// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"cmp"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
)

// Block is a block in object storage.
type Block struct {
	ULID             ulid.ULID
	MinTime, MaxTime int64 // MaxTime is exclusive
	// Index is the log index at which the block was written. The block reflects all deletes up to
	// that index. It is 0 for a block that this cluster did not write.
	Index uint64
	// Imported reports that all samples come from imports. Other blocks take precedence over an
	// imported block.
	Imported bool
	// Sizes holds the size in bytes of the index, followed by the size of each chunk segment.
	Sizes []int64

	Owner Owner
	// Scope identifies the external labels under which the block was written or adopted.
	Scope Scope
	// Mirror reports that the block is a copy of local samples: from Catalog.Kept on, local storage
	// has every sample of the block. Queries skip only such blocks for that time.
	Mirror bool
	// Replica holds the replica labels if one replica of an HA pair wrote the block.
	Replica string
	// Written is when a Deucalion cluster read the samples from its own storage, in Unix
	// milliseconds, or 0 if the samples come from another program.
	Written int64
	// Checked is a log index up to which no delete matches any sample of the block.
	Checked uint64
	// Masked reports that a delete after Checked matches samples of the block.
	Masked bool
	// RuleStamp identifies the retention rules for which the block was last examined (see
	// storage.Expiry.Due), or is 0. RuleMatch reports that one of them applies to a series.
	RuleStamp uint64
	RuleMatch bool
	// NoCompact reports that the block has Thanos's no-compact mark.
	NoCompact bool
	Health    Health
	// Inputs is the number of blocks that were compacted into this one, or 0 if the block is not
	// the result of a compaction.
	Inputs int
	// Proof is the reason why a block in Catalog.Retired is no longer needed. It is 0 for a block
	// that is queried.
	Proof RemovalProof
	// Successor is the block that replaces this one, if Proof is Superseded.
	Successor ulid.ULID
	Lineage   Lineage
}

// Owner determines whether the cluster may rewrite and delete a block. The numeric values are
// persisted and must not change.
type Owner byte

// Values of Owner.
const (
	Unclassified Owner = 0 // Listed by 0.2.0 or earlier, and not examined since.
	Own          Owner = 1 // Written by this cluster.
	Adopted      Owner = 2 // Transferred to this cluster by an operator.
	Foreign      Owner = 3 // Written by another program or cluster, and read-only.
)

// String returns the name of the owner, as the API shows it.
func (o Owner) String() string { return enumName(o, "unclassified", "own", "adopted", "foreign") }

// Health is the result of the latest check of a block's objects. The numeric values are persisted
// and must not change.
type Health byte

// Values of Health.
const (
	Healthy    Health = 0
	NoMeta     Health = 1 // meta.json is missing or invalid, but the samples are readable.
	Incomplete Health = 2 // An object is missing or has the wrong size.
	Corrupt    Health = 3 // An object does not match its checksum.
)

// String describes the health, as the API shows it.
func (h Health) String() string { return enumName(h, "ok", "meta.json lost", "incomplete", "corrupt") }

// RemovalProof is a reason why a block may be deleted. The cluster never deletes a complete block
// without one. The numeric values are persisted and must not change.
type RemovalProof byte

// Values of RemovalProof.
const (
	Superseded RemovalProof = 1 // A verified block has all of its samples.
	Deleted    RemovalProof = 2 // Recorded deletes cover all of its samples.
	Expired    RemovalProof = 3 // It is outside the retention of a majority of the voters.
)

// String returns the name of the proof, as the API and deletion marks show it.
func (p RemovalProof) String() string { return enumName(p, "", "superseded", "deleted", "expired") }

func enumName[T ~byte](value T, names ...string) string {
	if int(value) < len(names) {
		return names[value]
	}
	return "unknown"
}

// Scope is a hash of a set of external labels.
type Scope uint64

// ScopeOf returns the Scope of external labels.
func ScopeOf(external labels.Labels) Scope { return Scope(labels.StableHash(external)) }

// Writable reports whether the cluster may rewrite or delete the block while its external labels
// have the given scope. The scope check protects the block from a clone of the cluster that has
// other labels, and from a node with the wrong configuration file.
func (b Block) Writable(scope Scope) bool {
	return (b.Owner == Own || b.Owner == Adopted) && b.Scope == scope
}

// Readable reports whether the latest check found the samples of the block intact.
func (b Block) Readable() bool { return b.Health == Healthy || b.Health == NoMeta }

// Overlaps reports whether the block overlaps the closed interval [mint, maxt].
func (b Block) Overlaps(mint, maxt int64) bool { return b.MinTime <= maxt && mint < b.MaxTime }

// Bytes returns the total size of the block's index and chunks.
func (b Block) Bytes() (n int64) {
	for _, size := range b.Sizes {
		n += size
	}
	return n
}

func compareBlocks(a, b Block) int {
	return cmp.Or(cmp.Compare(a.MinTime, b.MinTime), cmp.Compare(a.MaxTime, b.MaxTime), a.ULID.Compare(b.ULID))
}
