// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockspace

import (
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
)

func TestFit(t *testing.T) {
	for name, x := range map[string]struct {
		size, minFree, limit, want int64 // In MiB.
		verdict                    Verdict
	}{
		"no limit":               {2048, 204, 0, 0, Fits},
		"unknown volume":         {0, 204, 1740, 1740, Fits},
		"85% of a small volume":  {2048, 204, 1740, 1385, Lowered},
		"the whole volume":       {2048, 204, 2048, 1385, Lowered},
		"85% of a large volume":  {1_000_000, 1024, 850_000, 850_000, Fits},
		"95% of a large volume":  {1_000_000, 1024, 950_000, 886_165, Lowered},
		"more than the volume":   {2048, 204, 2049, 2049, ExceedsVolume},
		"typo in min-free":       {2048, 2040, 1000, 1000, MinFreeTooHigh},
		"the log takes the rest": {400, 128, 300, 50, Lowered},
	} {
		volume := Volume{Size: x.size << 20, MinFree: x.minFree << 20, Log: 208 << 20}
		got, verdict := volume.Fit(x.limit << 20)
		require.Equal(t, x.want, got>>20, name)
		require.Equal(t, x.verdict, verdict, name)
		require.Equal(t, verdict == Lowered, volume.Caps(got), name)
	}
}

func TestMaxBytes(t *testing.T) {
	for name, x := range map[string]struct {
		disk Measurement
		want int64 // 0 for no request.
	}{
		"enough space":             {Measurement{Free: 130, Blocks: 500}, 0},
		"about to be low":          {Measurement{Free: 120, Blocks: 500}, 490},
		"low":                      {Measurement{Free: 90, Blocks: 500, Low: true}, 460},
		"recovers by itself":       {Measurement{Free: 200, Blocks: 500, Low: true}, 0},
		"just enough blocks":       {Measurement{Free: 90, Blocks: 25, Low: true}, 5},
		"blocks are not the cause": {Measurement{Free: 90, Blocks: 15, Low: true}, 0},
	} {
		x.disk.MinFree, x.disk.Segment = 100, 5
		got, asks := x.disk.MaxBytes()
		require.Equal(t, x.want, got, name)
		require.Equal(t, x.want > 0, asks, name)
	}
}

func TestAgreedMinFree(t *testing.T) {
	for name, x := range map[string]struct {
		others []int64
		voters int
		want   int64
	}{
		"alone":               {nil, 1, 100},
		"only its own flag":   {[]int64{10, 20}, 3, 20},
		"a majority":          {[]int64{10, 100}, 3, 100},
		"the others are high": {[]int64{500, 500}, 3, 100},
		"one is down":         {[]int64{10}, 3, 10},
		"no quorum":           {nil, 3, 0},
		"two of five":         {[]int64{100, 10, 10, 10}, 5, 10},
	} {
		require.Equal(t, x.want, AgreedMinFree(100, x.others, x.voters), name)
	}
}

func TestEnds(t *testing.T) {
	block := func(from, to int64, samples uint64) tsdb.BlockMeta {
		return tsdb.BlockMeta{MinTime: from, MaxTime: to, Stats: tsdb.BlockStats{NumSamples: samples}}
	}
	ends := EndsOf([]tsdb.BlockMeta{
		block(0, 10, 1000), block(5, 10, 10),
		block(9, 100, 1000), // Overlaps slightly.
		block(50, 60, 10),   // A backfill within the previous block.
		block(100, 110, 100),
	}, math.MinInt64)
	require.Equal(t, Ends{10, 100, 110}, ends)
	require.EqualValues(t, 100, ends.Toward(60, 200))
	require.EqualValues(t, 10, ends.Toward(60, 99))
	require.EqualValues(t, 110, ends.Toward(500, 110))
	require.EqualValues(t, math.MinInt64, ends.Toward(10, 9))
}

func TestCorruptSizeFileIsReplaced(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, SizeFile), []byte("junk"), 0o600))
	size, err := LoadLargestSize(dir)
	require.Error(t, err)
	require.EqualValues(t, 1000, size.Observe(1000))
	require.NoError(t, size.Save())
	size, err = LoadLargestSize(dir)
	require.NoError(t, err)
	require.EqualValues(t, 1000, size.Observe(0))
}
