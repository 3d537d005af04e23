// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/storage"
)

// The summary merges adjacent blocks into ranges, and clamps unbounded changes to those ranges.
func TestSummary(t *testing.T) {
	c := bucket.Catalog{Kept: 5000}
	for i := range int64(1000) {
		if i != 300 {
			c.Blocks = append(c.Blocks, bucket.Block{MinTime: i * 10, MaxTime: i*10 + 10, Sizes: []int64{1, 2}})
		}
	}
	c.Changes = []fsm.Change{
		// The end of this range is not uploaded yet.
		{Deletion: storage.Deletion{Mint: 9990, Maxt: 20000}},
		{Deletion: storage.Deletion{Mint: 20, Maxt: 29}},
		{Deletion: storage.Deletion{Mint: 30, Maxt: 39}},
	}
	s := summary(c, 0, 10000)
	require.Equal(t, Status{
		Blocks: 999, Bytes: 2997, Ranges: []Range{{0, 3000}, {3010, 10000}}, Until: 10000,
		Changes: 3, Changed: []Range{{20, 40}, {9990, 10000}},
	}, s)

	c.Changes = []fsm.Change{{Deletion: storage.Deletion{Mint: math.MinInt64, Maxt: math.MaxInt64}}}
	require.Equal(t, []Range{{0, 10000}}, summary(c, 0, 10000).Changed)
	require.Equal(t, Status{Ranges: []Range{}, Changes: 1}, summary(bucket.Catalog{Kept: math.MaxInt64, Changes: c.Changes}, 0, 0))
}
