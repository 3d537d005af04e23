// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

// This file maintains sorted slices.

import "slices"

// Insert merges the sorted slice more into the sorted slice s, whose memory it reuses like append.
// It needs few comparisons if more is short.
func Insert[T any](s, more []T, compare func(a, b T) int) []T {
	end := len(s) // The elements before end have not been moved yet.
	s = append(s, more...)
	for i := len(more) - 1; i >= 0; i-- {
		step := 1
		for step <= end && compare(s[end-step], more[i]) > 0 {
			step *= 2
		}
		low := max(0, end-step+1)
		offset, _ := slices.BinarySearchFunc(s[low:end-step/2], more[i], compare)
		at := low + offset
		copy(s[at+i+1:], s[at:end])
		s[at+i], end = more[i], at
	}
	return s
}
