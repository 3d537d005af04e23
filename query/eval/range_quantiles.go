// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"math"
	"slices"
)

// maxSlide is the number of samples that may enter or leave a sorted window in one step. Each moves
// a part of the others, so beyond that it is cheaper to start afresh.
const maxSlide = 256

// slides reports whether the sorted samples of window a are worth keeping for the next window b.
func slides(a, b bounds) bool {
	moved := b.from - a.from + b.to - a.to
	return moved <= maxSlide && 2*moved < b.to-b.from
}

// rankWindows sets out to the result of f for the values of each window. f may modify them unless
// they are sorted.
func (w *rangeWorker) rankWindows(out []float64, f func(values []float64, isSorted bool) float64) {
	values, isSorted := w.buffer, false
	for k, b := range w.bounds {
		if b.from == b.to {
			out[k], isSorted = absent, false
			continue
		}
		w.spend(b)
		if isSorted && slides(w.bounds[k-1], b) {
			last := w.bounds[k-1]
			for _, v := range w.values[last.from:b.from] {
				i := rankOf(values, v)
				values = append(values[:i], values[i+1:]...)
			}
			for _, v := range w.values[last.to:b.to] {
				values = slices.Insert(values, rankOf(values, v), v)
			}
		} else {
			values = append(values[:0], w.values[b.from:b.to]...)
			isSorted = k+1 < len(w.bounds) && slides(b, w.bounds[k+1])
			if isSorted {
				slices.Sort(values)
			}
		}
		out[k] = f(values, isSorted)
	}
	w.buffer = values
}

// rankOf returns the number of values below v. Unlike slices.BinarySearch, it has no branch that
// depends on them.
func rankOf(sorted []float64, v float64) (rank int) {
	for n := len(sorted); n > 0; n /= 2 {
		rank += (n + 1) / 2 & -countIf(sorted[rank+(n-1)/2] < v)
	}
	return rank
}

func quantileOverTime(w *rangeWorker, out []float64) bool {
	q := w.call.numbers[0]
	if !(q >= 0 && q <= 1) || !hasTotalOrder(w.values) {
		return false
	}
	w.rankWindows(out, func(values []float64, isSorted bool) float64 {
		if isSorted {
			return quantileOfSorted(q, values)
		}
		return quantile(q, values)
	})
	return true
}

// madOverTime returns the median of the distances from the median.
func madOverTime(w *rangeWorker, out []float64) bool {
	if !hasTotalOrder(w.values) || slices.ContainsFunc(w.values, func(v float64) bool { return math.IsInf(v, 0) }) {
		return false
	}
	w.rankWindows(out, func(values []float64, isSorted bool) float64 {
		if isSorted {
			return madOfSorted(values)
		}
		median := quantile(0.5, values)
		for i, v := range values {
			values[i] = math.Abs(v - median)
		}
		return quantile(0.5, values)
	})
	return true
}

// madOfSorted uses that the k values nearest to the median are adjacent.
func madOfSorted(values []float64) float64 {
	median, n := quantileOfSorted(0.5, values), len(values)
	// distance returns the k-th smallest one, which is the least of any k+1 adjacent values' largest.
	distance := func(k int) float64 {
		first := 0
		for span := n - k - 1; span > 0; span /= 2 {
			i := first + (span-1)/2
			first += (span + 1) / 2 & -countIf(median-values[i] > values[i+k+1]-median)
		}
		return max(math.Abs(values[first]-median), math.Abs(values[first+k]-median))
	}
	if n%2 == 1 {
		return distance(n / 2)
	}
	return quantileOfSorted(0.5, []float64{distance(n/2 - 1), distance(n / 2)})
}
