// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package catalog

import (
	"cmp"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
)

// Block is a block in object storage.
type Block struct {
	ULID             ulid.ULID
	MinTime, MaxTime int64 // MaxTime is exclusive
	// Index is the log index at which the block was written: it reflects all earlier deletes. It is
	// 0 for a block of another writer.
	Index uint64
	// Imported reports that all samples come from imports, so other blocks take precedence.
	Imported bool
	// Sizes are those of the index and of each chunk segment.
	Sizes []int64

	// The remaining fields are stored from entry.LevelOwnership on.

	Owner Owner
	// Scope identifies the external labels under which the block was written or adopted.
	Scope Scope
	// Mirror reports that from Catalog.Kept on, local storage has every sample of the block. Only
	// such blocks are left out of queries for that time.
	Mirror bool
	// Replica holds the replica labels of a block that one server of an HA pair wrote.
	Replica string
	// Written is when a Deucalion cluster read the samples from its own storage, in Unix
	// milliseconds, or 0 if the samples come from another program.
	Written int64
	// Checked is a log index up to which no delete matches any sample of the block.
	Checked uint64
	// Masked reports that a delete after Checked matches samples of the block.
	Masked bool
	// NoCompact reports that the block has Thanos's no-compact mark.
	NoCompact bool
	Health    Health
	// Inputs is the number of blocks that were compacted into this one, or 0.
	Inputs int
	// Proof says why a block of Catalog.Retired is no longer needed.
	Proof Proof
	// Successor is the block that supersedes this one.
	Successor ulid.ULID
}

// Owner says who may rewrite and delete a block. The numbers are stored.
type Owner byte

// The owners.
const (
	Unclassified Owner = 0 // listed below entry.LevelOwnership, and not examined since
	Own          Owner = 1 // written by this cluster
	Adopted      Owner = 2 // handed to this cluster by an operator
	Foreign      Owner = 3 // read-only
)

func (o Owner) String() string { return name(o, "unclassified", "own", "adopted", "foreign") }

// Health is the result of the latest check of a block's objects. The numbers are stored.
type Health byte

// The results of a check.
const (
	Healthy    Health = 0
	NoMeta     Health = 1 // meta.json is missing or invalid; the samples are readable
	Incomplete Health = 2 // an object is missing or has the wrong size
	Corrupt    Health = 3 // an object does not match its checksum
)

func (h Health) String() string { return name(h, "ok", "meta.json lost", "incomplete", "corrupt") }

// Proof is a reason for which a block may be deleted. The numbers are stored.
type Proof byte

// The proofs.
const (
	Superseded Proof = 1 // a verified block has all its samples
	Deleted    Proof = 2 // recorded deletes cover all its samples
	Expired    Proof = 3 // a majority of the voters would expire it
)

func (p Proof) String() string { return name(p, "", "superseded", "deleted", "expired") }

func name[T ~byte](value T, names ...string) string {
	if int(value) < len(names) {
		return names[value]
	}
	return "unknown"
}

// Scope is a hash of a set of external labels.
type Scope uint64

// ScopeOf returns the Scope of external labels.
func ScopeOf(external labels.Labels) Scope { return Scope(labels.StableHash(external)) }

// Writable reports whether the cluster may rewrite or delete the block while the labels of scope
// are in effect. A relabelled clone or a wrong configuration file has another scope.
func (b Block) Writable(scope Scope) bool {
	return (b.Owner == Own || b.Owner == Adopted) && b.Scope == scope
}

// Mirrored is Mirror, extended to the blocks that were all treated so below entry.LevelOwnership.
func (b Block) Mirrored() bool { return b.Mirror || b.Owner == Unclassified }

// Readable reports whether the latest check found the samples of the block intact.
func (b Block) Readable() bool { return b.Health == Healthy || b.Health == NoMeta }

// Overlaps reports whether the block overlaps the closed range.
func (b Block) Overlaps(mint, maxt int64) bool { return b.MinTime <= maxt && mint < b.MaxTime }

// Rank orders blocks that have a sample at the same time: the lower rank wins.
func (b Block) Rank() uint64 {
	rank := b.Index
	if b.Owner == Adopted {
		rank = 0 // Rewriting an adopted block must not change which sample wins.
	}
	if b.Imported {
		rank |= 1 << 63
	}
	return rank
}

// Bytes returns the size of the block.
func (b Block) Bytes() (n int64) {
	for _, size := range b.Sizes {
		n += size
	}
	return n
}

func order(a, b Block) int {
	return cmp.Or(cmp.Compare(a.MinTime, b.MinTime), cmp.Compare(a.MaxTime, b.MaxTime), a.ULID.Compare(b.ULID))
}
