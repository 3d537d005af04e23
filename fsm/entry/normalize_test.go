// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/stretchr/testify/require"
)

// The sort must be stable, because the first of two samples with the same timestamp wins.
func TestSortByRef(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 0))
	for bits := range 64 {
		xs, base := make([]record.RefSample, rnd.IntN(500)), rnd.Uint64N(1<<20)
		for i := range xs {
			xs[i] = record.RefSample{Ref: chunks.HeadSeriesRef(base + rnd.Uint64N(1<<bits)), V: float64(i)}
		}
		want := slices.Clone(xs)
		slices.SortStableFunc(want, func(a, b record.RefSample) int { return cmp.Compare(a.Ref, b.Ref) })
		sortByRef(xs)
		require.Equal(t, want, xs)
	}
}
