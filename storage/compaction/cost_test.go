// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compaction

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSelect(t *testing.T) {
	const gib, unlimited = 1 << 30, math.MaxInt64
	of := func(bytes ...int64) (out []Size) {
		for _, n := range bytes {
			out = append(out, Size{Bytes: n})
		}
		return out
	}
	three := func(s Size) []Size { return []Size{s, s, s} }
	for name, x := range map[string]struct {
		group    []Size
		maxBytes int64
		want     []int
	}{
		"one block":                   {of(1), unlimited, nil},
		"similar blocks":              {of(9, 10, 8), unlimited, []int{0, 1, 2}},
		"small beside large":          {of(100, 24), unlimited, nil},
		"small ones merge":            {of(1, 100, 2), unlimited, []int{0, 2}},
		"small ones add up":           {of(12, 100, 13), unlimited, []int{0, 1, 2}},
		"deleted samples count":       {[]Size{{Bytes: 100, DeadBytes: 15}, {Bytes: 10}}, unlimited, []int{0, 1}},
		"made smaller":                {of(10, 10, 10), 25, []int{0, 1}},
		"later neighbors fit":         {of(20, 10, 10), 25, []int{1, 2}},
		"nothing fits":                {of(10, 10, 10), 19, nil},
		"around an oversized block":   {of(10, 30, 10), 25, []int{0, 2}},
		"large chunks":                {three(Size{Bytes: 99 * gib, IndexBytes: gib}), unlimited, []int{0, 1, 2}},
		"large indexes":               {three(Size{Bytes: 99 * gib, IndexBytes: 7 * gib, TableBytes: 1}), unlimited, []int{0, 1}},
		"large symbol tables":         {three(Size{Bytes: 9 * gib, IndexBytes: 5 * gib, TableBytes: 2 * gib}), unlimited, nil},
		"large blocks, unknown index": {of(2*gib, 2*gib), unlimited, nil},
	} {
		positions := []int{0, 1, 2}[:len(x.group)]
		require.Equal(t, x.want, Select(positions, func(i int) Size { return x.group[i] }, x.maxBytes), name)
	}
}

func TestCleanups(t *testing.T) {
	few := Tombstoned{Size: Size{Bytes: 1000, DeadBytes: 10}, Series: minTombstones, Tombstones: minTombstones / 2}
	wasteful, cheap, huge := few, few, few
	wasteful.DeadBytes, cheap.Bytes, huge.Series = 200, 500, 100*minTombstones
	require.Empty(t, Cleanups([]Tombstoned{few, {}, few}))
	require.Equal(t, []int{1}, Cleanups([]Tombstoned{few, wasteful, few}))
	require.Equal(t, []int{2}, Cleanups([]Tombstoned{few, few, cheap}), "small deletes add up")
	require.Empty(t, Cleanups([]Tombstoned{few, few, huge}), "a large store can afford more")
}
