// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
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
	require.Equal(t, protocol.HistoryStatus{
		Blocks: 999, Bytes: 2997, Ranges: []protocol.TimeRange{{From: 0, To: 3000}, {From: 3010, To: 10000}}, Until: 10000,
		Changes: 3, Changed: []protocol.TimeRange{{From: 20, To: 40}, {From: 9990, To: 10000}},
	}, s)

	c.Changes = []fsm.Change{{Deletion: storage.Deletion{Mint: math.MinInt64, Maxt: math.MaxInt64}}}
	require.Equal(t, []protocol.TimeRange{{From: 0, To: 10000}}, summary(c, 0, 10000).Changed)
	require.Equal(t, protocol.HistoryStatus{Ranges: []protocol.TimeRange{}, Changes: 1}, summary(bucket.Catalog{Kept: math.MaxInt64, Changes: c.Changes}, 0, 0))
}
