// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin_test

import (
	"math"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api/admin"
)

func TestLargeDeleteGetsALowerBound(t *testing.T) {
	stored := promqltest.LoadedStorage(t, `load 1m
		m{i="a"} _ _ 1x9
		m{i="b"} _ _ 1x9
		m{i="c"} _ 1x19`)
	minute := time.Minute.Milliseconds()
	d := admin.DryRunDelete{
		Selectors: [][]*labels.Matcher{{labels.MustNewMatcher(labels.MatchEqual, "__name__", "m")}},
		Mint:      math.MinInt64, Maxt: math.MaxInt64, MaxCounted: 40, Newest: 30 * minute,
	}
	exact, err := d.Count(t.Context(), stored)
	require.NoError(t, err)
	require.Equal(t, "40 samples", exact.DescribeSamples())
	require.Equal(t, 20*minute, exact.MaxTime)

	d.MaxCounted = 5
	bounded, err := d.Count(t.Context(), stored)
	require.NoError(t, err)
	require.Equal(t, "more than 7 samples", bounded.DescribeSamples())
	require.Equal(t, []int64{3, minute}, []int64{bounded.Series, bounded.MinTime})
	end, _ := bounded.End()
	require.Equal(t, d.Newest, end, "the delete must cover the samples that were not read")

	d.Maxt = 15 * minute
	recount, err := d.Count(t.Context(), stored)
	require.NoError(t, err)
	require.Equal(t, d.Maxt, recount.MaxTime)
	require.False(t, recount.Exceeds(bounded))
}
