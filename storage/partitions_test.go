// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/compaction"
)

func TestPartitionsOfSparseTiers(t *testing.T) {
	x := openManual(t)
	want := map[int64]bool{}
	for _, p := range []int64{0, 4, 8, 20, 250_000} {
		x.add("a", p*compaction.Partition+1, 1)
		want[p] = true
	}
	require.Equal(t, want, x.Partitions(0), "in a memtable")
	x.freezeFlush()
	x.compactAll()
	require.Less(t, len(x.blocks), len(want))
	require.Equal(t, want, x.Partitions(0), "in a wide block")
}
