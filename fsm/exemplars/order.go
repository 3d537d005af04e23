// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package exemplars

import (
	"cmp"
	"slices"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/tsdb/record"
)

// compare orders the exemplars of a series so that each may follow the previous one, even without
// an out-of-order window.
func compare(a, b exemplar.Exemplar) int {
	order := cmp.Or(cmp.Compare(a.Ts, b.Ts), cmp.Compare(a.Value, b.Value))
	if order != 0 {
		return order
	}
	return cmp.Compare(hashOf(a.Labels), hashOf(b.Labels))
}

// Sort sorts the exemplars of each series, so that those of one request cannot cause each
// other to be rejected. Each series keeps its positions in xs, which decide the order of eviction.
func Sort(xs []record.RefExemplar) {
	if slices.IsSortedFunc(xs, compareRecords) {
		return
	}
	positions := make([]int, len(xs))
	for i := range positions {
		positions[i] = i
	}
	slices.SortFunc(positions, func(a, b int) int {
		return cmp.Or(cmp.Compare(xs[a].Ref, xs[b].Ref), cmp.Compare(a, b))
	})
	sorted := slices.Clone(xs)
	slices.SortFunc(sorted, compareRecords)
	for i, position := range positions {
		xs[position] = sorted[i]
	}
}

func compareRecords(a, b record.RefExemplar) int {
	if a.Ref != b.Ref {
		return cmp.Compare(a.Ref, b.Ref)
	}
	return compare(
		exemplar.Exemplar{Labels: a.Labels, Value: a.V, Ts: a.T},
		exemplar.Exemplar{Labels: b.Labels, Value: b.V, Ts: b.T},
	)
}
