// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/durable"
)

func TestMigratedBlocksAreNotRewrittenWhileTheOriginalsExist(t *testing.T) {
	x := openManual(t)
	x.fillPartitions(50, 1, 2, 3, 5)
	var dirs []string
	for i, b := range x.blocks {
		dir := filepath.Join(filepath.Dir(x.opts.Dir), ulid.ULID{1, byte(i)}.String())
		require.NoError(t, durable.Link(filepath.Join(b.Dir(), "index"), filepath.Join(dir, "index")))
		dirs = append(dirs, dir)
	}
	x.delete("s[1-3].", math.MinInt64, math.MaxInt64)
	_, err := x.blocksWithTombstones()
	require.NoError(t, err)
	require.Zero(t, x.compactAll())

	x.fillPartitions(50, 7, 8, 9, 11)
	require.Equal(t, 1, x.compactAll(), "new blocks are compacted")

	for _, dir := range dirs {
		require.NoError(t, os.RemoveAll(dir))
	}
	x.compactAll()
	require.Len(t, x.blocks, 4)
	require.Zero(t, x.tombstones())
}
