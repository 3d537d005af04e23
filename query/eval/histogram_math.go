// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/util/kahansum"
)

// The arithmetic of package histogram searches the spans for each bucket. The functions in this
// file give the same results with plain loops if one operand has all buckets of the other, and call
// that package otherwise.

// sameBounds reports whether buckets with the same index have the same bounds in a and b.
func sameBounds(a, b *histogram.FloatHistogram) bool {
	return a.Schema == b.Schema && a.ZeroThreshold == b.ZeroThreshold && slices.Equal(a.CustomValues, b.CustomValues)
}

// startsAboveZeroBucket reports whether no bucket of h can lie within its zero bucket. Package
// histogram skips such buckets.
func startsAboveZeroBucket(h *histogram.FloatHistogram) bool {
	if h.UsesCustomBuckets() {
		return true
	}
	limit := int64(math.Float64bits(h.ZeroThreshold)>>52) - 1022 // The threshold is below 2^limit.
	for _, spans := range [2][]histogram.Span{h.PositiveSpans, h.NegativeSpans} {
		// The upper bound of bucket i is 2^(i / 2^schema).
		if len(spans) > 0 && int64(spans[0].Offset)<<max(-h.Schema, 0)>>max(h.Schema, 0) < limit {
			return false
		}
	}
	return true
}

// locate appends to positions where each of the spans in part starts among the buckets of whole. ok
// is false if whole lacks one of them.
func locate(positions []int, whole, part []histogram.Span) (_ []int, ok bool) {
	var index, from, to, bucketsUpTo int // The current span of whole has the indexes [from, to).
	for _, s := range part {
		index += int(s.Offset)
		for len(whole) > 0 && (from == to || to <= index) {
			from = to + int(whole[0].Offset)
			to, bucketsUpTo = from+int(whole[0].Length), bucketsUpTo+int(whole[0].Length)
			whole = whole[1:]
		}
		if index < from || index+int(s.Length) > to {
			return nil, false
		}
		positions = append(positions, bucketsUpTo-(to-index))
		index += int(s.Length)
	}
	return positions, true
}

// locateAll is like locate for both signs. It uses the memory of buffer.
func locateAll(buffer []int, whole, part *histogram.FloatHistogram) (positive, negative []int, ok bool) {
	if !sameBounds(whole, part) || !startsAboveZeroBucket(part) {
		return nil, nil, false
	}
	if positive, ok = locate(buffer, whole.PositiveSpans, part.PositiveSpans); ok {
		negative, ok = locate(positive[len(positive):], whole.NegativeSpans, part.NegativeSpans)
	}
	return positive, negative, ok
}

// usualSpans is the number of spans for which locateAll needs no allocation.
const usualSpans = 32

// subtract subtracts other from h. It leaves the counter reset hint undefined.
func subtract(h, other *histogram.FloatHistogram) {
	positive, negative, ok := locateAll(make([]int, 0, usualSpans), h, other)
	if !ok {
		_, _, _, err := h.Sub(other)
		check(err)
		return
	}
	h.Count, h.Sum, h.ZeroCount = h.Count-other.Count, h.Sum-other.Sum, h.ZeroCount-other.ZeroCount
	subtractBuckets(h.PositiveBuckets, positive, other.PositiveSpans, other.PositiveBuckets)
	subtractBuckets(h.NegativeBuckets, negative, other.NegativeSpans, other.NegativeBuckets)
}

func subtractBuckets(from []float64, positions []int, spans []histogram.Span, buckets []float64) {
	for i, s := range spans {
		target := from[positions[i]:][:s.Length]
		for k, v := range buckets[:s.Length] {
			target[k] -= v
		}
		buckets = buckets[s.Length:]
	}
}

// kahanAdd is like sum.KahanAdd(h, lost).
func kahanAdd(sum, lost, h *histogram.FloatHistogram) (_ *histogram.FloatHistogram, reconciled bool, err error) {
	positive, negative, ok := locateAll(make([]int, 0, usualSpans), sum, h)
	if !ok || lost == nil || sum.CounterResetHint != h.CounterResetHint {
		lost, _, reconciled, err = sum.KahanAdd(h, lost)
		return lost, reconciled, err
	}
	sum.ZeroCount, lost.ZeroCount = kahansum.Inc(h.ZeroCount, sum.ZeroCount, lost.ZeroCount)
	sum.Count, lost.Count = kahansum.Inc(h.Count, sum.Count, lost.Count)
	sum.Sum, lost.Sum = kahansum.Inc(h.Sum, sum.Sum, lost.Sum)
	addBuckets(sum.PositiveBuckets, lost.PositiveBuckets, positive, h.PositiveSpans, h.PositiveBuckets)
	addBuckets(sum.NegativeBuckets, lost.NegativeBuckets, negative, h.NegativeSpans, h.NegativeBuckets)
	return lost, false, nil
}

func addBuckets(allSums, allLost []float64, positions []int, spans []histogram.Span, buckets []float64) {
	for i, s := range spans {
		sums, lost := allSums[positions[i]:][:s.Length], allLost[positions[i]:][:s.Length]
		for k, v := range buckets[:s.Length] {
			if sum, missed := twoSum(sums[k], v); math.Abs(sum) < maxTwoSum {
				sums[k], lost[k] = sum, lost[k]+missed
			} else {
				sums[k], lost[k] = kahansum.Inc(v, sums[k], lost[k])
			}
		}
		buckets = buckets[s.Length:]
	}
}
