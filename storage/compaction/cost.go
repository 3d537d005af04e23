// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compaction

// The code in cost*.go decides whether a rewrite of blocks is worth its cost, and how large its
// output may be. Local blocks and the blocks in object storage follow the same rules.
//
// The code in plan.go applies the rules to local blocks, and package history/shipper to the bucket.

import (
	"cmp"
	"slices"
)

const (
	// maxCostPerGain is the number of bytes that may be copied for each byte that a rewrite adds to
	// a block or removes from it. It keeps the work proportional to the changes. The blocks that it
	// leaves side by side shrink by at least this factor each, so there are few of them.
	maxCostPerGain = 4

	// MaxIndexBytes limits the total size of the input indexes. The format addresses 64 GiB, and a
	// postings list holds 2^30 series. The margin covers references that are longer in the output.
	MaxIndexBytes = 16 << 30
	// MaxTableBytes limits the total Size.TableBytes of the inputs. The format allows 4 GiB.
	MaxTableBytes = 3 << 30
)

// Size describes the size of a block.
type Size struct {
	// Bytes is the size of all files.
	Bytes int64
	// DeadBytes estimates the part of Bytes that a rewrite would remove.
	DeadBytes int64
	// IndexBytes is the size of the index. If it is 0, Bytes serves as an upper bound.
	IndexBytes int64
	// TableBytes is the size of the symbol table or the postings offset table, whichever is larger.
	// Both have a 32-bit length. If it is 0, the size of the index serves as an upper bound.
	TableBytes int64
}

// Add returns the total size of two blocks, which bounds the size of their compaction.
func (s Size) Add(o Size) Size {
	return Size{
		Bytes:      s.Bytes + o.Bytes,
		DeadBytes:  s.DeadBytes + o.DeadBytes,
		IndexBytes: s.indexBytes() + o.indexBytes(),
		TableBytes: s.tableBytes() + o.tableBytes(),
	}
}

// LiveBytes estimates the size of the block after a rewrite.
func (s Size) LiveBytes() int64 { return s.Bytes - s.DeadBytes }

func (s Size) indexBytes() int64 { return cmp.Or(s.IndexBytes, s.Bytes) }
func (s Size) tableBytes() int64 { return cmp.Or(s.TableBytes, s.indexBytes()) }

// Fits reports whether a rewrite stays within maxBytes and the limits of the index format.
func (s Size) Fits(maxBytes int64) bool {
	return s.LiveBytes() <= maxBytes && s.indexBytes() <= MaxIndexBytes && s.tableBytes() <= MaxTableBytes
}

// WorthRewriting reports whether it is worth copying a block to drop its dead bytes and to absorb
// smaller blocks of addedBytes in total.
func (s Size) WorthRewriting(addedBytes int64) bool {
	gain := addedBytes + s.DeadBytes
	return gain*maxCostPerGain >= s.LiveBytes()
}

// Worthwhile returns the blocks of a group that are worth merging into one, in their original order,
// or nil if there are fewer than two. It leaves out the largest block until the remaining ones
// justify a rewrite, so small blocks beside a large one merge among themselves.
func Worthwhile[B any](group []B, size func(B) Size) []B {
	sizes := make([]Size, len(group))
	var rest int64
	for i, b := range group {
		sizes[i] = size(b)
		rest += sizes[i].LiveBytes()
	}
	slices.SortFunc(sizes, func(a, b Size) int { return cmp.Compare(b.LiveBytes(), a.LiveBytes()) })
	for ; len(sizes) >= 2; sizes = sizes[1:] {
		largest := sizes[0]
		rest -= largest.LiveBytes()
		if largest.WorthRewriting(rest) {
			return slices.DeleteFunc(slices.Clone(group), func(b B) bool { return size(b).LiveBytes() > largest.LiveBytes() })
		}
	}
	return nil
}

// Select is like Worthwhile, but the result also fits into maxBytes and the index format. If the
// whole group does not fit, it selects from the first run of neighbors that does, so the group
// should be sorted by time.
func Select[B any](group []B, size func(B) Size, maxBytes int64) []B {
	group = slices.DeleteFunc(Worthwhile(group, size), func(b B) bool { return !size(b).Fits(maxBytes) })
	for ; len(group) >= 2; group = group[1:] {
		var total Size
		n := 0
		for ; n < len(group); n++ {
			total = total.Add(size(group[n]))
			if !total.Fits(maxBytes) {
				break
			}
		}
		chosen := Worthwhile(group[:n], size)
		if chosen != nil {
			return chosen
		}
	}
	return nil
}
