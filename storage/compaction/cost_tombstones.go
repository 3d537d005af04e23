// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compaction

import (
	"cmp"
	"slices"
)

// A tombstone takes about 70 bytes of memory for as long as its block exists. A store may keep
// minTombstones, or one per seriesPerTombstone series of its largest block if that is more. Neither
// depends on the number of blocks, so the memory does not grow with the history.
const (
	minTombstones      = 16 << 10
	seriesPerTombstone = 8
)

// Tombstoned describes a block whose tombstones are in memory.
type Tombstoned struct {
	Size
	Series, Tombstones uint64
}

// Cleanups returns the positions of the blocks that should be rewritten to drop their tombstones:
// those that are worth it for their dead bytes, and then the cheapest ones that bring the number of
// tombstones within the limit.
func Cleanups(blocks []Tombstoned) (chosen []int) {
	var others []int
	var kept uint64
	limit := uint64(minTombstones)
	for i, b := range blocks {
		limit = max(limit, b.Series/seriesPerTombstone)
		switch {
		case b.Tombstones == 0:
		case b.WorthRewriting(0):
			chosen = append(chosen, i)
		default:
			others, kept = append(others, i), kept+b.Tombstones
		}
	}
	cost := func(i int) float64 { return float64(blocks[i].LiveBytes()) / float64(blocks[i].Tombstones) }
	slices.SortStableFunc(others, func(a, b int) int { return cmp.Compare(cost(a), cost(b)) })
	for _, i := range others {
		if kept <= limit {
			break
		}
		chosen, kept = append(chosen, i), kept-blocks[i].Tombstones
	}
	return chosen
}
