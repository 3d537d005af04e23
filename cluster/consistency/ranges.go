// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package consistency

import (
	"cmp"
	"math"
	"slices"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

// rangeSet is a set of timestamps, as sorted ranges that neither overlap nor touch. Its methods do
// not modify it.
type rangeSet []entry.TimeRange

// with returns the union of s and the ranges.
func (s rangeSet) with(ranges ...entry.TimeRange) (out rangeSet) {
	all := slices.Concat(s, ranges)
	slices.SortFunc(all, func(a, b entry.TimeRange) int { return cmp.Compare(a.Mint, b.Mint) })
	for _, x := range all {
		last := len(out) - 1
		switch {
		case x.Maxt < x.Mint:
		case last >= 0 && (x.Mint <= out[last].Maxt || x.Mint-1 == out[last].Maxt):
			out[last].Maxt = max(out[last].Maxt, x.Maxt)
		default:
			out = append(out, x)
		}
	}
	return out
}

// without returns the part of s that is in none of the ranges.
func (s rangeSet) without(ranges ...entry.TimeRange) rangeSet {
	for _, x := range (rangeSet{}).with(ranges...) {
		var rest rangeSet
		if x.Mint > math.MinInt64 {
			rest = s.within(math.MinInt64, x.Mint-1)
		}
		if x.Maxt < math.MaxInt64 {
			rest = append(rest, s.within(x.Maxt+1, math.MaxInt64)...)
		}
		s = rest
	}
	return s
}

// within returns the part of s in the closed range [mint, maxt].
func (s rangeSet) within(mint, maxt int64) (out rangeSet) {
	for _, x := range s {
		x.Mint, x.Maxt = max(x.Mint, mint), min(x.Maxt, maxt)
		if x.Mint <= x.Maxt {
			out = append(out, x)
		}
	}
	return out
}

// partitions returns the whole partitions that overlap the closed range [mint, maxt].
func partitions(mint, maxt int64) entry.TimeRange {
	return entry.TimeRange{Mint: partitionStart(mint), Maxt: partitionStart(maxt) + compaction.Partition - 1}
}

// partitionStart returns the start of the partition that contains t.
func partitionStart(t int64) int64 {
	const limit = math.MaxInt64 / 4 // Far beyond all valid timestamps. Prevents overflows.
	return compaction.Window(min(max(t, -limit), limit), compaction.Partition) * compaction.Partition
}
