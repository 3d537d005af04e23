// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSplit(t *testing.T) {
	split := func(bytes ...int64) [][]int64 {
		return SplitBatches(bytes, BatchSize{Count: 3, Bytes: 10}, func(n int64) BatchSize { return BatchSize{Count: 1, Bytes: n} })
	}
	require.Empty(t, split())
	require.Equal(t, [][]int64{{1, 1, 1}, {1}}, split(1, 1, 1, 1))
	require.Equal(t, [][]int64{{4, 6}, {1}}, split(4, 6, 1))
	require.Equal(t, [][]int64{{11}, {1}, {12}}, split(11, 1, 12))
}

func TestOverlapping(t *testing.T) {
	ranges := [][2]int64{{0, 9}, {1, 2}, {9, 10}, {11, 12}, {13, 20}, {14, 15}}
	groups := Overlapping(ranges, func(r [2]int64) (mint, maxt int64) { return r[0], r[1] })
	require.Equal(t, [][][2]int64{ranges[:3], ranges[3:4], ranges[4:]}, groups)
}
