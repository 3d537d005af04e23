// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"math"
	"math/bits"
)

// The engine's sums are compensated: a second float collects the rounding errors. Unless the values
// differ by many orders of magnitude, that float is exact, and the two add up to the true sum. The
// true sum of a window is the difference of two running sums, so it takes constant time.

// exactSum is the number rounded + rest.
type exactSum struct{ rounded, rest float64 }

// runningSums holds the sums of the first i values of a segment.
type runningSums struct {
	before []exactSum // empty if each window must be summed by itself
	// neverRounds is set if even a plain sum of any of the values is exact, as with integers.
	neverRounds bool
}

// runningSums returns the sums for the current segment.
func (w *rangeWorker) runningSums() *runningSums {
	s := &w.sums
	s.before = s.before[:0]
	const mantissa = 53
	if w.counts.total <= 2*len(w.values) { // The windows hardly overlap.
		return s
	}
	// A sum has at most digits+growth bits. Each rounding error is the part beyond a mantissa, and the
	// errors are summed in turn. Two bits are spare for the differences in window.
	digits, growth := significantBits(w.values), bits.Len(uint(len(w.values)))
	s.neverRounds = digits+growth <= mantissa
	if digits+2*growth > 2*mantissa-2 {
		return s
	}
	s.before = resize(s.before, len(w.values)+1)
	var sum exactSum
	for i, v := range w.values {
		s.before[i] = sum
		rounded, missed := twoSum(sum.rounded, v)
		sum = exactSum{rounded, sum.rest + missed}
	}
	s.before[len(w.values)] = sum
	return s
}

// significantBits returns the number of binary places from the highest to the lowest bit that is
// set in any value. It is huge if a sum may not be finite.
func significantBits(values []float64) int {
	const fraction, maxExponent = 52, 2047
	highest, lowest := 0, math.MaxInt32
	for _, v := range values {
		x := math.Float64bits(math.Abs(v))
		if x != 0 {
			exponent := max(int(x>>fraction), 1)
			highest, lowest = max(highest, exponent), min(lowest, exponent+bits.TrailingZeros64(x|1<<fraction))
		}
	}
	if highest > maxExponent-64 {
		return math.MaxInt32
	}
	return highest + fraction + 1 - lowest
}

// window returns the sum of the values within b. s.before must not be empty.
func (s *runningSums) window(b bounds) exactSum {
	from, to := s.before[b.from], s.before[b.to]
	rounded, missed := twoSum(to.rounded, -from.rounded)
	return exactSum{rounded, missed + (to.rest - from.rest)}
}

// sum returns the engine's sum of the values within b, or absent if it needs the engine.
func (s *runningSums) sum(w *rangeWorker, b bounds) float64 {
	if len(s.before) > 0 {
		x := s.window(b)
		return x.rounded + x.rest
	}
	w.spend(b)
	sum, lost, ok := kahanSum(w.values[b.from:b.to])
	if !ok {
		return absent
	}
	return sum + lost
}

func sumOverTime(w *rangeWorker, out []float64) bool {
	sums := w.runningSums()
	for k, b := range w.bounds {
		if b.from == b.to {
			out[k] = absent
			continue
		}
		out[k] = sums.sum(w, b)
		if isAbsent(out[k]) {
			return false
		}
	}
	return true
}

// avgOverTime needs the engine's plain sum too, because that is divided apart from its compensation.
func avgOverTime(w *rangeWorker, out []float64) bool {
	sums := w.runningSums()
	if len(sums.before) > 0 && !sums.neverRounds {
		plainSums(w, out)
	}
	for k, b := range w.bounds {
		sum, lost, ok := out[k], 0.0, true
		switch {
		case b.from == b.to:
			out[k] = absent
			continue
		case len(sums.before) == 0:
			w.spend(b)
			sum, lost, ok = kahanSum(w.values[b.from:b.to])
		case sums.neverRounds:
			sum = sums.window(b).rounded
		default:
			x := sums.window(b)
			lost = x.rounded - sum + x.rest
		}
		if !ok {
			return false
		}
		n := float64(b.to - b.from)
		out[k] = sum/n + lost/n
	}
	return true
}

// plainSums sets out to the sums of the windows, without compensation. It adds up four at a time,
// because each addition must wait for the previous one of its window.
func plainSums(w *rangeWorker, out []float64) {
	for first := 0; first < len(out); first += 4 {
		var windows [4][]float64
		for i := range windows {
			b := w.bounds[min(first+i, len(out)-1)]
			windows[i] = w.values[b.from:b.to]
			w.spend(b)
		}
		n := min(len(windows[0]), len(windows[1]), len(windows[2]), len(windows[3]))
		a, b, c, d := windows[0][:n], windows[1][:n], windows[2][:n], windows[3][:n]
		var sumA, sumB, sumC, sumD float64
		for i := range n {
			sumA, sumB, sumC, sumD = sumA+a[i], sumB+b[i], sumC+c[i], sumD+d[i]
		}
		sums := [4]float64{sumA, sumB, sumC, sumD}
		for i := range windows {
			for _, v := range windows[i][n:] {
				sums[i] += v
			}
		}
		copy(out[first:], sums[:])
	}
}

// kahanSum returns the sum and its compensation. ok is false unless all numbers stay finite.
func kahanSum(values []float64) (sum, lost float64, ok bool) {
	for _, v := range values {
		var missed float64
		sum, missed = twoSum(sum, v)
		lost += missed
	}
	return sum, lost, math.Abs(lost) < maxTwoSum
}
