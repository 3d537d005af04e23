// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockfile_test

import (
	"math"
	"testing"

	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/blockfile"
)

func TestNewestPartCutsBetweenBlocks(t *testing.T) {
	var blocks []tsdb.BlockMeta
	for i, samples := range []uint64{10, 500, 60, 60, 10} {
		start := int64(i) * 100
		blocks = append(blocks, tsdb.BlockMeta{MinTime: start, MaxTime: start + 100, Stats: tsdb.BlockStats{NumSamples: samples}})
	}
	var starts []int64
	for maxt := int64(math.MaxInt64); ; {
		start := blockfile.NewestPart(blocks, math.MinInt64, maxt, 100)
		starts = append(starts, start)
		if start == math.MinInt64 {
			break
		}
		maxt = start - 1
	}
	require.Equal(t, []int64{200, 100, math.MinInt64}, starts)
	require.EqualValues(t, -5, blockfile.NewestPart(blocks, -5, 1000, 640), "a small history is one part")
}
