// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockspace

import (
	"cmp"
	"math"
	"slices"

	"github.com/prometheus/prometheus/tsdb"
)

// maxEnds limits the size of a protocol.SpaceRequest. Later blocks are listed once the oldest are gone.
const maxEnds = 128

// Ends holds the oldest cutoffs that are worth their loss, in ascending order. A cutoff frees only
// the blocks that lie entirely before it, but also destroys the older samples of all other blocks.
type Ends []int64

// EndsOf returns the ends of the blocks, except for those that lie so deep within a larger block that
// they would destroy more samples than they free. Samples before cutoff are already lost.
func EndsOf(blocks []tsdb.BlockMeta, cutoff int64) (ends Ends) {
	byEnd := slices.SortedFunc(slices.Values(blocks), func(a, b tsdb.BlockMeta) int { return cmp.Compare(a.MaxTime, b.MaxTime) })
	var freed float64
	for i, b := range byEnd {
		freed += float64(b.Stats.NumSamples)
		rest := byEnd[i+1:]
		sharesEnd := len(rest) > 0 && rest[0].MaxTime == b.MaxTime
		if sharesEnd || samplesWithin(rest, cutoff, b.MaxTime) > freed {
			continue
		}
		ends, cutoff, freed = append(ends, b.MaxTime), b.MaxTime, 0
		if len(ends) == maxEnds {
			break
		}
	}
	return ends
}

// samplesWithin estimates the samples in [from, to) of blocks that end after to.
func samplesWithin(blocks []tsdb.BlockMeta, from, to int64) (samples float64) {
	for _, b := range blocks {
		start := max(b.MinTime, from)
		if start < to {
			samples += float64(b.Stats.NumSamples) * float64(to-start) / float64(b.MaxTime-b.MinTime)
		}
	}
	return samples
}

// AtMost returns the last end that is not after t, or math.MinInt64.
func (e Ends) AtMost(t int64) int64 {
	i, found := slices.BinarySearch(e, t)
	switch {
	case found:
		return t
	case i == 0:
		return math.MinInt64
	}
	return e[i-1]
}

// AtLeast returns the first end that is not before t, or math.MaxInt64.
func (e Ends) AtLeast(t int64) int64 {
	i, _ := slices.BinarySearch(e, t)
	if i == len(e) {
		return math.MaxInt64
	}
	return e[i]
}

// Toward returns the first end that reaches wanted or, if that is after limit, the last end that is
// not. It returns math.MinInt64 if there is none.
func (e Ends) Toward(wanted, limit int64) int64 { return e.AtMost(min(e.AtLeast(wanted), limit)) }
