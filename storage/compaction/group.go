// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compaction

import "time"

const (
	// fewBlocks is the number of new blocks that are not worth combining before they are installed.
	fewBlocks = 16
	// MaxNewBlocks limits the blocks that one flush or import should add. They are all open at once,
	// and each needs three file descriptors and memory mappings.
	MaxNewBlocks = 256
)

// Group divides items, which must be sorted by time, into runs that each become one block. A run
// lies in one compaction window: a partition if that gives few runs, and otherwise a wider one.
// Windows exceed maxSpan only if there would be more than MaxNewBlocks runs.
func Group[T any](items []T, timeOf func(T) int64, maxSpan time.Duration) [][]T {
	for w := Partition; ; w *= levelFactor {
		var runs [][]T
		start := 0
		for i, x := range items {
			if i+1 == len(items) || Window(timeOf(items[i+1]), w) != Window(timeOf(x), w) {
				runs, start = append(runs, items[start:i+1]), i+1
			}
		}
		widestAllowed := w*levelFactor > maxSpan.Milliseconds()
		if len(runs) <= fewBlocks || widestAllowed && len(runs) <= MaxNewBlocks {
			return runs
		}
	}
}
