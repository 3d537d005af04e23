// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestQueriesRunWithoutTheActiveFile(t *testing.T) {
	for _, fullAtStart := range []bool{false, true} {
		dir := t.TempDir()
		name := filepath.Join(dir, "queries.active")
		if fullAtStart {
			require.NoError(t, os.Symlink("/dev/full", name))
		}
		f, err := openActiveFile(dir, 1, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		if !fullAtStart {
			require.NoError(t, os.Truncate(name, 0)) // The next write raises SIGBUS.
		}
		for range 3 {
			index, err := f.insert(t.Context(), "up")
			require.NoError(t, err)
			f.delete(index)
		}
		require.NoFileExists(t, name)
		require.NoError(t, f.list.Close())
	}
}
