// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTimesKeepLateSamplesApart(t *testing.T) {
	var s ChangedTimes
	all := []int64{0, -3e6, 15e3, -15e3, math.MaxInt64, 9e6, math.MinInt64, 6e6}
	for _, at := range all {
		s.Add(at)
	}
	require.Equal(t, []ChangeRange{{-15e3, 15e3}, {-3e6, -3e6}}, s.Ranges()[:2])
	for _, at := range all {
		require.True(t, slices.ContainsFunc(s.Ranges(), ChangeRange{at, at}.Overlaps), at)
	}
}
