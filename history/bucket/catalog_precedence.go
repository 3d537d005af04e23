// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"cmp"
	"slices"

	"github.com/oklog/ulid/v2"
)

// Lineage relates a block to the blocks that it was made from. It is also in the block's meta.json,
// so it outlives the catalog.
type Lineage struct {
	// FirstWritten and FirstULID take the place of Block.Written and Block.ULID in
	// ComparePrecedence, unless they are zero. They give a rewritten block the precedence of its
	// first input.
	FirstWritten int64     `json:"first_written,omitempty"`
	FirstULID    ulid.ULID `json:"first_ulid,omitzero"`
	// PartOf is set if a block was rewritten in several parts. Each part replaces the samples that
	// the block PartOf has in the part's time range.
	PartOf ulid.ULID `json:"part_of,omitzero"`
}

// The bits of Block.Rank.
const (
	rankOwn      = 1
	rankImported = 1 << 63
)

// Rank returns the first criterion of ComparePrecedence. The blocks of other writers precede the
// cluster's uploads, and imported blocks follow them. Queries rank local storage in the same way,
// so a result does not change when local samples move to the bucket.
func (b Block) Rank() (rank uint64) {
	// A restore treats the source's own blocks as foreign, but keeps their index.
	if b.Owner == Own || b.Owner != Adopted && b.Index > 0 {
		rank |= rankOwn
	}
	if b.Imported {
		rank |= rankImported
	}
	return rank
}

// Precedence returns the lineage with which a block of the same Rank takes the place of b.
func (b Block) Precedence() Lineage {
	written := cmp.Or(b.Lineage.FirstWritten, b.Written, b.impliedWritten())
	return Lineage{FirstWritten: written, FirstULID: cmp.Or(b.Lineage.FirstULID, b.ULID)}
}

// ComparePrecedence is a total order of blocks. If several have a sample of a series at the same
// timestamp, the first one wins. Within a Rank, that is the block that was written first. The blocks
// of other programs have no write time, so the creation time in their ULID decides.
func ComparePrecedence(a, b Block) int {
	x, y := a.Precedence(), b.Precedence()
	return cmp.Or(
		cmp.Compare(a.Rank(), b.Rank()),
		cmp.Compare(x.FirstWritten, y.FirstWritten),
		x.FirstULID.Compare(y.FirstULID),
		compareBlocks(a, b),
	)
}

// ByPrecedence returns a copy of blocks that is sorted by ComparePrecedence.
func ByPrecedence(blocks []Block) []Block {
	blocks = slices.Clone(blocks)
	slices.SortFunc(blocks, ComparePrecedence)
	return blocks
}
