// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"cmp"
	"slices"
)

// Range is a time range in Unix milliseconds. To is exclusive.
type Range struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
}

// Ranges is a sorted list of disjoint ranges. Its methods return new lists.
type Ranges []Range

// Add returns the union of the ranges and r.
func (all Ranges) Add(r Range) (out Ranges) {
	sorted := append(slices.Clone(all), r)
	slices.SortFunc(sorted, func(a, b Range) int { return cmp.Compare(a.From, b.From) })
	for _, x := range sorted {
		switch last := len(out) - 1; {
		case x.From >= x.To:
		case last >= 0 && x.From <= out[last].To:
			out[last].To = max(out[last].To, x.To)
		default:
			out = append(out, x)
		}
	}
	return out
}

// Remove returns the parts of the ranges that lie outside r.
func (all Ranges) Remove(r Range) (out Ranges) {
	for _, x := range all {
		if x.From < r.From {
			out = append(out, Range{x.From, min(x.To, r.From)})
		}
		if x.To > r.To {
			out = append(out, Range{max(x.From, r.To), x.To})
		}
	}
	return out
}

// Overlaps reports whether any range overlaps r.
func (all Ranges) Overlaps(r Range) bool {
	return slices.ContainsFunc(all, func(x Range) bool { return x.From < r.To && r.From < x.To })
}
