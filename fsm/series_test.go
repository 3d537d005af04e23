// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"cmp"
	"slices"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/stretchr/testify/require"
)

// The cardinality statistics match those of Prometheus for the same series.
func TestStats(t *testing.T) {
	f, l := newSingleNode(t)
	all := index.NewMemPostings()
	for i, s := range []struct{ name, job, pod string }{{"up", "a", "p1"}, {"up", "a", "p2"}, {"up", "b", "p1"}, {"down", "b", "p10"}} {
		ls := labels.FromStrings(model.MetricNameLabel, s.name, "job", s.job, "pod", s.pod)
		put(t, f, l, ls, base, 1)
		all.Add(storage.SeriesRef(i+1), ls)
	}
	for _, label := range []string{model.MetricNameLabel, "pod", "none"} {
		got, err := f.Stats(label, 20)
		require.NoError(t, err)
		require.EqualValues(t, 4, got.NumSeries)
		want := all.Stats(label, 20, labels.SizeOfLabels)
		for _, x := range [][2][]index.Stat{
			{want.CardinalityMetricsStats, got.IndexPostingStats.CardinalityMetricsStats},
			{want.CardinalityLabelStats, got.IndexPostingStats.CardinalityLabelStats},
			{want.LabelValueStats, got.IndexPostingStats.LabelValueStats},
			{want.LabelValuePairsStats, got.IndexPostingStats.LabelValuePairsStats},
		} {
			require.ElementsMatch(t, x[0], x[1], label)
			require.True(t, slices.IsSortedFunc(x[1], func(a, b index.Stat) int { return cmp.Compare(b.Count, a.Count) }))
		}
		require.Equal(t, want.NumLabelPairs, got.IndexPostingStats.NumLabelPairs)
		largest, err := f.Stats(label, 1)
		require.NoError(t, err)
		require.Equal(t, got.IndexPostingStats.LabelValuePairsStats[:1], largest.IndexPostingStats.LabelValuePairsStats)
	}
}

func TestStatsFollowADeleteAtOnce(t *testing.T) {
	f, l := newCurrentNode(t)
	metrics := func() []index.Stat {
		stats, err := f.Stats(model.MetricNameLabel, 10)
		require.NoError(t, err)
		return stats.IndexPostingStats.CardinalityMetricsStats
	}
	put(t, f, l, labels.FromStrings(model.MetricNameLabel, "kept"), base, 1)
	put(t, f, l, labels.FromStrings(model.MetricNameLabel, "large"), base, 1)
	require.Len(t, metrics(), 2)
	l.apply(t, deleteWhere(model.MetricNameLabel, "large"))
	require.Equal(t, []index.Stat{{Name: "kept", Count: 1}}, metrics())
}
