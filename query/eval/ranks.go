// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"math"
	"math/bits"
	"slices"
	"sort"
)

// hasTotalOrder reports whether every way to sort values gives the same bits. NaN cannot be compared,
// and -0 ties with 0.
func hasTotalOrder(values []float64) bool {
	return !slices.ContainsFunc(values, func(v float64) bool { return math.IsNaN(v) || math.Float64bits(v) == 1<<63 })
}

// quantile returns the q-quantile of values, which it reorders. q must be between 0 and 1.
func quantile(q float64, values []float64) float64 {
	if !hasTotalOrder(values) {
		sort.Sort(engineOrder(values))
		return quantileOfSorted(q, values)
	}
	k := int(q * float64(len(values)-1))
	selectRank(values, k)
	if k+1 < len(values) {
		selectRank(values[k+1:], 0)
	}
	return quantileOfSorted(q, values)
}

// quantileOfSorted reads only the two values around the quantile's rank.
func quantileOfSorted(q float64, values []float64) float64 {
	rank := q * float64(len(values)-1)
	k := int(rank)
	weight := rank - float64(k)
	if weight == 0 {
		return values[k]
	}
	return values[k]*(1-weight) + values[min(k+1, len(values)-1)]*weight
}

// engineOrder sorts with the engine's comparison.
type engineOrder []float64

func (s engineOrder) Len() int           { return len(s) }
func (s engineOrder) Swap(i, j int)      { s[i], s[j] = s[j], s[i] }
func (s engineOrder) Less(i, j int) bool { return engineLess(s[i], s[j]) }

func engineLess(a, b float64) bool { return math.IsNaN(a) || a < b }

// selectRank moves the value with the rank k to that index, and the larger values behind it. It is
// quickselect, which sorts instead if it makes little progress.
func selectRank(s []float64, k int) {
	for tries := 2 * bits.Len(uint(len(s))); len(s) > 4 && tries > 0; tries-- {
		a, b, c := s[0], s[len(s)/2], s[len(s)-1]
		pivot := max(min(a, b), min(max(a, b), c))
		n := partition(s, pivot)
		if n == 0 { // The pivot is the minimum.
			n = partition(s, math.Nextafter(pivot, math.Inf(1)))
			if k < n || n == 0 {
				return
			}
		}
		if k < n {
			s = s[:n]
		} else {
			s, k = s[n:], k-n
		}
	}
	slices.Sort(s)
}

// partition moves the values below limit to the front, and returns their number. It has no branch
// that depends on them.
func partition(s []float64, limit float64) (n int) {
	for i, v := range s {
		s[i], s[n] = s[n], v
		n += countIf(v < limit)
	}
	return n
}

func countIf(condition bool) int {
	if condition {
		return 1
	}
	return 0
}
