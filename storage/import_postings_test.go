// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/blockfile"
)

// The series are intact, so the import builds a new index instead of linking the corrupt one.
func TestTrustedImportDoesNotSpreadCorruptPostings(t *testing.T) {
	x := openManual(t)
	x.fill("a", base, 10)
	x.freezeFlush()
	snap := x.Snapshot()
	defer snap.Release()
	src, dst := t.TempDir(), t.TempDir()
	saved, err := snap.Persist(t.Context(), src)
	require.NoError(t, err)

	name := filepath.Join(saved[0].Dir(src), "index")
	content, err := os.ReadFile(name)
	require.NoError(t, err)
	toc, err := blockfile.ParseTOC(content[len(content)-blockfile.TOCSize:])
	require.NoError(t, err)
	content[toc.PostingsTable-1] ^= 1   // The checksum of the last list.
	require.NoError(t, os.Remove(name)) // It is a link to the store's file.
	require.NoError(t, os.WriteFile(name, content, 0o666))

	prepared, err := x.PrepareImport(t.Context(), saved[0].Dir(src), dst, math.MaxInt64, true)
	require.NoError(t, err)
	require.EqualValues(t, 10, prepared.Samples)
	require.NoError(t, withBlock(prepared.Files.Dir(dst), func(b *blockfile.Block) error {
		index, err := b.Index()
		require.NoError(t, err)
		defer index.Close()
		return index.PostingsForAllLabelValues(t.Context(), "__name__").Err()
	}))
}
