// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compaction

import (
	"slices"

	"github.com/oklog/ulid/v2"
)

const (
	// ExpirySpan is the maximum time span, in milliseconds, of a block that the cutoff of a retention
	// rule has yet to pass. A block is rewritten once per rule, when the cutoff has passed all of it,
	// so this bounds how long expired samples take up space. It is the largest level below a day.
	ExpirySpan = Partition * levelFactor * levelFactor
	// cutoffSlack is how far the cutoff of the longest rule may be ahead of the cluster's cutoff.
	cutoffSlack = Partition
	// maxSplits limits the blocks that one split creates, because each needs file descriptors.
	maxSplits = 32
)

func planExpiring(blocks []Block, now, maxSpan, maxBytes, global int64, cutoffs []int64) []ulid.ULID {
	if len(cutoffs) == 0 {
		return planWindows(blocks, now, maxSpan, maxBytes)
	}
	narrow := planWindows(blocks, now, min(maxSpan, ExpirySpan), maxBytes)
	if len(narrow) > 0 {
		return narrow
	}
	// A block may only grow wider than ExpirySpan once the shorter rules have passed it.
	passedBefore := now
	for _, cutoff := range cutoffs {
		shorterThanGlobal := cutoff > global+cutoffSlack
		if shorterThanGlobal {
			passedBefore = min(passedBefore, cutoff)
			continue
		}
		// The cluster's cutoff drops whole blocks right after this rule, so the rule does not limit
		// their span. Instead, a large block is split when the rule reaches it, and its parts must
		// not be compacted again.
		mayBeSplitPart := func(b Block) bool { return b.MinTime < cutoff+maxSpan }
		blocks = slices.DeleteFunc(slices.Clone(blocks), mayBeSplitPart)
	}
	return planLevels(blocks, passedBefore, maxSpan, maxBytes)
}

// SplitTimes returns the times at which to split a block, so that each of the cutoffs has either
// passed a part, or needs at most ExpirySpan to do so. It returns nil if no cutoff is in the block.
// The last part of a very wide block stays wide, and is split again when a cutoff is in it.
func SplitTimes(b Block, cutoffs []int64) (times []int64) {
	first := b.MaxTime
	for _, cutoff := range cutoffs {
		if cutoff > b.MinTime {
			first = min(first, cutoff)
		}
	}
	containsCutoff := first < b.MaxTime
	tooWide := b.MaxTime-b.MinTime > ExpirySpan
	if !containsCutoff || !tooWide {
		return nil
	}
	windowStart := Window(first, ExpirySpan) * ExpirySpan
	for t := windowStart; t < b.MaxTime && len(times) < maxSplits; t += ExpirySpan {
		if t > b.MinTime {
			times = append(times, t)
		}
	}
	return times
}
