// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/durable"
)

func TestOnlyNewerUnlistedSegmentsAreCorruption(t *testing.T) {
	dir := t.TempDir()
	add := func(name string) error {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o644))
		return verifyUnlisted(dir)
	}
	require.NoError(t, add("wal-meta.db"))
	require.NoError(t, add("00000000000000000050-0000000000000009.wal"))
	require.NoError(t, add("00000000000000000070-0000000000000008.wal.unlisted"), "a crash during a truncation")
	require.ErrorIs(t, add("00000000000000000060-000000000000000a.wal.unlisted"), durable.ErrCorrupt)
}
