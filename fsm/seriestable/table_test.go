// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/stretchr/testify/require"
)

// While thousands of series are added, dropped and added again, lookups find exactly the live ones,
// and the cardinality statistics match Prometheus's.
func TestSeriesChurn(t *testing.T) {
	all := make([]labels.Labels, 3000)
	for i := range all {
		all[i] = labels.FromStrings("pod", fmt.Sprint(i), "job", fmt.Sprint(i/7), fmt.Sprint("rare_", i%500), "x")
	}
	for _, classes := range []uint64{0, 101} {
		rng := rand.New(rand.NewPCG(1, classes))
		table, live := New(NewSums(), classes), map[string]*Series{}
		var counts Cardinality
		for _, dropPercent := range []int{0, 5, 5, 50, 95, 100, 5} { // Percentage of series to drop.
			for _, ls := range all {
				if pod := ls.Get("pod"); live[pod] == nil && rng.IntN(2) == 0 {
					live[pod] = table.Add(ls)
				}
			}
			for _, ls := range all {
				if rng.IntN(100) < dropPercent {
					delete(live, ls.Get("pod"))
				}
			}
			table.Drop(func(ls labels.Labels, _ int64) bool { return live[ls.Get("pod")] == nil })
			stock := index.NewMemPostings()
			for i, ls := range all {
				want := live[ls.Get("pod")]
				require.True(t, want == table.ByLabels(ls) && want == table.ByKey(keyOf(nil, ls)), ls)
				if want != nil {
					stock.Add(storage.SeriesRef(i+1), ls)
				}
			}
			counts.Count(table)
			want, got := stock.Stats("job", 1000, labels.SizeOfLabels), counts.Rank("job", 1000)
			require.Equal(t, want.NumLabelPairs, got.NumLabelPairs)
			require.ElementsMatch(t, want.CardinalityMetricsStats, got.CardinalityMetricsStats)
			require.ElementsMatch(t, want.CardinalityLabelStats, got.CardinalityLabelStats)
			require.ElementsMatch(t, want.LabelValueStats, got.LabelValueStats)
			if pods := counts.counts["pod"]; pods != nil {
				require.Less(t, len(pods.values.Strings()), 2*len(live), "the values of dropped series must be released")
			}
		}
	}
}
