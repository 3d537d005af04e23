// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockfile

import (
	"cmp"
	"slices"

	"github.com/prometheus/prometheus/tsdb"
)

// EstimateSamples returns about how many samples the blocks have between mint and maxt. It assumes that the
// samples of each block are spread evenly over its time range.
func EstimateSamples(blocks []tsdb.BlockMeta, mint, maxt int64) (n float64) {
	for _, b := range blocks {
		from, to := max(b.MinTime, mint), min(b.MaxTime-1, maxt)
		if from <= to {
			share := float64(to-from+1) / float64(b.MaxTime-b.MinTime)
			n += share * float64(b.Stats.NumSamples)
		}
	}
	return n
}

// NewestPart returns the start of the newest part of [mint, maxt] that has about the given number of
// samples, or mint if there are no more. It only cuts at the start of a block, because reading any
// time range of a block reads its whole index.
func NewestPart(blocks []tsdb.BlockMeta, mint, maxt int64, samples float64) int64 {
	newestFirst := slices.SortedFunc(slices.Values(blocks), func(a, b tsdb.BlockMeta) int {
		return cmp.Compare(b.MinTime, a.MinTime)
	})
	for _, b := range newestFirst {
		isFull := b.MinTime > mint && EstimateSamples(blocks, b.MinTime, maxt) >= samples
		if isFull && EstimateSamples(blocks, mint, b.MinTime-1) > 0 {
			return b.MinTime
		}
	}
	return mint
}
