// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// A reset does not open the installed blocks again, unless they have been replaced by other copies.
func TestResetSharesOpenBlocks(t *testing.T) {
	x := openManual(t)
	x.fill("a", base, 3)
	x.fill("b", base, 3)
	x.freezeFlush()
	want, opened := x.all(), x.blocks[0].Block
	snap := x.Snapshot()
	dst := t.TempDir()
	files, err := snap.Persist(t.Context(), dst)
	require.NoError(t, err)
	snap.Release()

	x.delete("a", base, base)
	require.NoError(t, x.reset(dst, files, NoTime))
	require.Same(t, opened, x.blocks[0].Block)
	require.Equal(t, want, x.all(), "the tombstones must be those of the snapshot")
	x.noLeftovers()

	copied := filepath.Join(t.TempDir(), "copy")
	require.NoError(t, os.CopyFS(copied, os.DirFS(dst)))
	require.NoError(t, x.reset(copied, files, NoTime))
	require.NotSame(t, opened, x.blocks[0].Block)
	require.Equal(t, want, x.all())
	x.noLeftovers()
}
