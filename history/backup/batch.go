// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

// This file splits work into batches that stay within the limits of one request.

import "math"

// BatchSize is the size of an item or a batch, or the limit of a batch.
type BatchSize struct {
	Count int
	Bytes int64
}

// Add returns the sum of two sizes.
func (s BatchSize) Add(other BatchSize) BatchSize {
	return BatchSize{s.Count + other.Count, s.Bytes + other.Bytes}
}

// Within reports whether s exceeds neither the count nor the bytes of limit.
func (s BatchSize) Within(limit BatchSize) bool {
	return s.Count <= limit.Count && s.Bytes <= limit.Bytes
}

// SplitBatches divides items into consecutive batches that are as large as limit allows. An item
// that exceeds the limit by itself gets a batch of its own.
func SplitBatches[T any](items []T, limit BatchSize, sizeOf func(T) BatchSize) (batches [][]T) {
	first := 0
	var total BatchSize
	for i, item := range items {
		size := sizeOf(item)
		total = total.Add(size)
		if i > first && !total.Within(limit) {
			batches = append(batches, items[first:i:i])
			first, total = i, size
		}
	}
	if first < len(items) {
		batches = append(batches, items[first:])
	}
	return batches
}

// Overlapping divides items into the shortest consecutive groups that do not overlap each other.
// rangeOf returns the closed time range of an item. The items must be sorted by its start.
func Overlapping[T any](items []T, rangeOf func(T) (mint, maxt int64)) (groups [][]T) {
	first, end := 0, int64(math.MinInt64)
	for i, item := range items {
		mint, maxt := rangeOf(item)
		if i > first && mint > end {
			groups = append(groups, items[first:i:i])
			first = i
		}
		end = max(end, maxt)
	}
	if first < len(items) {
		groups = append(groups, items[first:])
	}
	return groups
}
