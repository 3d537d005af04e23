// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockspace

import (
	"testing"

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
		"90% of a large volume":  {1_000_000, 1024, 900_000, 900_000, Fits},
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
		disk Disk
		want int64 // 0 for no request.
	}{
		"enough space":             {Disk{Free: 130, Blocks: 500}, 0},
		"about to be low":          {Disk{Free: 120, Blocks: 500}, 490},
		"low":                      {Disk{Free: 90, Blocks: 500, Low: true}, 460},
		"recovers by itself":       {Disk{Free: 200, Blocks: 500, Low: true}, 0},
		"just enough blocks":       {Disk{Free: 90, Blocks: 25, Low: true}, 5},
		"blocks are not the cause": {Disk{Free: 90, Blocks: 15, Low: true}, 0},
	} {
		x.disk.MinFree, x.disk.Segment = 100, 5
		got, asks := x.disk.MaxBytes()
		require.Equal(t, x.want, got, name)
		require.Equal(t, x.want > 0, asks, name)
	}
}
