// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"math"
	"slices"
)

// queue holds items in the order of their log indexes. It has no overhead per log entry, because
// most entries have a single item. Items are never overwritten, so the results of get stay valid.
type queue[T any] struct {
	indexes  []uint64 // The log index of each item.
	items    []T
	released int // Items that were released, but that the arrays may still hold.
}

// search returns the position of the first item at or after index.
func (q *queue[T]) search(index uint64) int {
	i, _ := slices.BinarySearch(q.indexes, index)
	return i
}

// put replaces the items from index on.
func (q *queue[T]) put(index uint64, items []T) {
	if i := q.search(index); i < len(q.items) {
		q.indexes, q.items = q.indexes[:i], slices.Clip(q.items[:i])
	}
	for range items {
		q.indexes = append(q.indexes, index)
	}
	q.items = append(q.items, items...)
}

// get returns the items at index, or nil if there are none.
func (q *queue[T]) get(index uint64) []T {
	from, end := q.search(index), q.search(index+1)
	if from == end {
		return nil
	}
	return q.items[from:end:end]
}

// oldest returns the lowest index, or math.MaxUint64 if q is empty.
func (q *queue[T]) oldest() uint64 {
	if len(q.indexes) == 0 {
		return math.MaxUint64
	}
	return q.indexes[0]
}

// release removes the items up to index, and frees the arrays once they are mostly unused.
func (q *queue[T]) release(index uint64) {
	n := q.search(index + 1)
	q.indexes, q.items = q.indexes[n:], q.items[n:]
	q.released += n
	if q.released > len(q.items) {
		*q = queue[T]{indexes: slices.Clone(q.indexes), items: slices.Clone(q.items)}
	}
}
