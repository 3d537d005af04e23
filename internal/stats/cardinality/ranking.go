// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cardinality

import "slices"

// ranking keeps the first limit items in the order of compare.
type ranking[T any] struct {
	limit   int
	compare func(a, b T) int
	items   []T
	full    bool // Whether the first limit items are sorted.
}

func newRanking[T any](limit int, compare func(a, b T) int) *ranking[T] {
	return &ranking[T]{limit: limit, compare: compare, items: []T{}}
}

func (r *ranking[T]) add(item T) {
	if r.full && r.compare(item, r.items[r.limit-1]) > 0 {
		return
	}
	r.items = append(r.items, item)
	if len(r.items) == 2*r.limit {
		r.items, r.full = r.sorted(), true
	}
}

func (r *ranking[T]) sorted() []T {
	slices.SortFunc(r.items, r.compare)
	return r.items[:min(len(r.items), r.limit)]
}
