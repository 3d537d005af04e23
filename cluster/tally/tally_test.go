// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package tally_test

import (
	"cmp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/tally"
)

func TestTally(t *testing.T) {
	for _, c := range []struct {
		voters             int
		votes              []int
		majority, quantile int // 0 for none.
	}{
		{1, []int{7}, 7, 7},
		{3, []int{7}, 0, 0},
		{3, []int{9, 7}, 0, 9},
		{3, []int{9, 7, 8}, 0, 8},
		{3, []int{9, 7, 7}, 7, 7},
		{4, []int{7, 7, 9, 9}, 0, 9},
		{5, []int{7, 7}, 0, 0},
	} {
		votes := tally.Tally[int]{Voters: c.voters, Votes: c.votes}
		got, ok := tally.MajorityOf(votes)
		require.Equal(t, c.majority, got, "%v", c)
		require.Equal(t, c.majority != 0, ok, "%v", c)
		got, ok = votes.Quantile(cmp.Compare)
		require.Equal(t, c.quantile, got, "%v", c)
		require.Equal(t, c.quantile != 0, ok, "%v", c)
	}
}
